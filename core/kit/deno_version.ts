/**
 * The oldest Deno that mycnet runs on. This file imports nothing and uses no recent syntax, so
 * that old versions can load it.
 */

/** Major and minor version. */
const oldest = { major: 2, minor: 9 };

/** Returns a one-line error if this version of Deno is too old, or else undefined. */
export function unsupportedDeno(version: string = Deno.version.deno): string | undefined {
  const [major, minor] = version.split(".").map((it) => parseInt(it));
  if (major > oldest.major || (major === oldest.major && minor >= oldest.minor)) return undefined;
  return `mycnet needs Deno ${oldest.major}.${oldest.minor}.0 or later, and this is Deno ${version}: ` +
    "run `deno upgrade`.";
}

/** Exits with an error if this version of Deno is too old. */
export function exitOnOldDeno(): void {
  const problem = unsupportedDeno();
  if (problem === undefined) return;
  console.error(`error: ${problem}`);
  Deno.exit(1);
}
