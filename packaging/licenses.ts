/** The licence notices of the npm packages whose code the bundle contains. */
import { join } from "node:path";
import { deno } from "./workspace.ts";

/** The relevant part of `deno info --json`. */
interface ModuleGraph {
  readonly modules: readonly { readonly npmPackage?: string }[];
  readonly npmPackages: Readonly<
    Record<string, {
      readonly name: string;
      readonly version: string;
      readonly dependencies: readonly string[];
      readonly localPath: string;
    }>
  >;
}

/** The notices of all packages that `entry` loads, apart from the `external` ones. */
export async function thirdPartyLicenses(
  entry: string,
  external: readonly string[],
): Promise<string> {
  const { modules, npmPackages }: ModuleGraph = JSON.parse(await deno("info", "--json", entry));
  const ids = new Set(modules.flatMap(({ npmPackage }) => npmPackage ?? []));
  const notices: string[] = [];
  for (const id of ids) {
    const { name, version, dependencies, localPath } = npmPackages[id];
    if (external.includes(name)) continue;
    for (const dependency of dependencies) ids.add(dependency);
    notices.push(`${name} ${version}\n\n${noticeIn(localPath)}\n`);
  }
  return notices.sort().join(`\n${"-".repeat(80)}\n\n`);
}

/** A package's licence files, or the licence that its package.json names if it ships none. */
function noticeIn(folder: string): string {
  const read = (name: string) => Deno.readTextFileSync(join(folder, name)).trim();
  const files = Array.from(Deno.readDirSync(folder), ({ name }) => name)
    .filter((name) => /^(licen[sc]e|notice|copyrightnotice)/i.test(name));
  if (files.length > 0) return files.sort().map(read).join("\n\n");
  return `Licence: ${JSON.parse(read("package.json")).license}`;
}
