/** Finds what the user of a system unit can reach, which is less than root, who writes the unit. */
import { dirname, isAbsolute, join } from "node:path";
import { fileURLToPath } from "node:url";
import { readText } from "../../core/mod.ts";

/**
 * Returns a module cache that belongs to a user, or undefined if there is none.
 * @param preferred the cache of the process that writes the unit.
 */
export async function cacheOfUser(uid: number, preferred: string): Promise<string | undefined> {
  const home = await homeOf(uid);
  for (const path of [preferred, ...home === undefined ? [] : [join(home, ".cache/deno")]]) {
    const info = await Deno.stat(path).catch(() => undefined);
    if (info?.uid === uid && await closedFolder(uid, [path]) === undefined) return path;
  }
  return undefined;
}

/** Returns a folder that keeps a user from one of the absolute paths among a command's words. */
export async function closedFolder(
  uid: number,
  words: readonly string[],
): Promise<string | undefined> {
  const paths = words.map((it) => it.startsWith("file:") ? fileURLToPath(it) : it);
  for (const path of paths.filter((it) => isAbsolute(it))) {
    for (let folder = dirname(path); folder !== dirname(folder); folder = dirname(folder)) {
      const info = await Deno.stat(folder).catch(() => undefined);
      if (info === undefined || info.uid === uid) continue;
      // The user may be in the folder's group, unless that is root's.
      const searchBits = info.gid === 0 ? 0o001 : 0o011;
      if (((info.mode ?? searchBits) & searchBits) === 0) return folder;
    }
  }
  return undefined;
}

async function homeOf(uid: number): Promise<string | undefined> {
  const accounts = await readText("/etc/passwd").catch(() => "");
  const entries = accounts.split("\n").map((it) => it.split(":"));
  return entries.find((fields) => fields[2] === `${uid}`)?.[5];
}
