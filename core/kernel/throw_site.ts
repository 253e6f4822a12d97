/** Finds the line of a plugin's own code at which an error was thrown. */
import { partsOf } from "./errors.ts";

/** The `url:line:column` at the end of each line of a V8 stack trace. */
const framePattern = /^\s+at .*?((?:file|https?):\/\/.+:\d+:\d+)\)?$/gm;
/** Where Node and Deno keep the packages of npm. */
const packagePattern = /\/node_modules\/|\/deno\/npm\//;

/** Returns the folders of the runtime's code, which is either its sources or a bundle. */
function runtimeFolders(): string[] {
  const own = new URL(".", import.meta.url).href;
  if (!own.endsWith("/core/kernel/")) return [own];
  return ["core", "plugins", "protocols"].map((it) => new URL(`../../${it}/`, own).href);
}

/**
 * Returns the innermost place outside the runtime in an error's stack, as `url:line:column`. The
 * application's code goes before that of a package, such as a database driver that it has called.
 */
export function throwSiteOf(error: unknown): string | undefined {
  const { stack } = partsOf(error, "stack");
  if (typeof stack !== "string") return undefined;
  const folders = runtimeFolders();
  const sites = Array.from(stack.matchAll(framePattern), ([, site]) => site!)
    .filter((site) => !folders.some((it) => site.startsWith(it)));
  return sites.find((it) => !packagePattern.test(it)) ?? sites[0];
}
