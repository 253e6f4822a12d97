/**
 * Lets a group switch releases while its parent keeps running.
 *
 * The operator names the project through a symbolic link, and points that at the new release. Each
 * process gets the link's target at its own start, so the code that it loads later is of its release.
 */
import { existsSync, realpathSync } from "node:fs";
import { basename, dirname, join } from "node:path";

/** A word of a command line that ends with a path of the project: its configuration or a module. */
const projectFile = /^(--config=)?(\/.*\.(?:jsonc?|[cm]?[jt]sx?))$/;

/** Returns a command line for the release that the links in its paths name now. */
export function inCurrentRelease([program, ...args]: readonly string[]): string[] {
  const resolved = args.map((word) => {
    const [, option = "", path] = projectFile.exec(word) ?? [];
    if (path === undefined || !existsSync(path)) return word;
    return option + join(realpathSync(dirname(path)), basename(path));
  });
  // An npm package brings its own Deno.
  const modules = resolved.map((it) => /^(\/.*\/node_modules)\/@mycnet\/runtime\//.exec(it)?.[1])
    .find((it) => it !== undefined);
  const installed = modules && join(modules, "deno", basename(program));
  const usesInstalled = installed && program.includes("/node_modules/") && existsSync(installed);
  return [usesInstalled ? installed : program, ...resolved];
}
