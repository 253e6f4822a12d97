/**
 * Keeps a state folder usable by its owner when root runs a command in it, such as under `sudo`.
 * Keys are private to whoever writes them, so the node's user could not read those of root.
 */
import { join } from "node:path";
import { entriesIn } from "../plugins/shared/storage/state_files.ts";

/** The commands write no deeper than `nodes/<id>/<file>`. */
const depth = 3;

/**
 * Gives what root writes to a state folder to the folder's owner, when the result is disposed of.
 * A path that was root's before stays so, because `ca.key` may be kept from the node on purpose.
 */
export async function keepOwner(stateDir: string): Promise<AsyncDisposable | undefined> {
  const owner = await Deno.stat(stateDir).catch(() => undefined);
  if (!owner?.uid) return undefined;
  const { uid, gid } = owner;
  const before = new Set(await pathsOfRoot(stateDir, depth));
  return {
    async [Symbol.asyncDispose]() {
      for (const path of await pathsOfRoot(stateDir, depth)) {
        if (before.has(path)) continue;
        const { lchown } = await import("node:fs/promises"); // It is slow to load.
        // In a container, root may lack the right to give a file away.
        await lchown(path, uid, gid!).catch(() => {});
      }
    },
  };
}

/** Lists what root owns in a folder, as far as it is readable. Does not follow symbolic links. */
async function pathsOfRoot(folder: string, levels: number): Promise<string[]> {
  const paths: string[] = [];
  for (const { name } of await entriesIn(folder).catch(() => [])) {
    const path = join(folder, name);
    const info = await Deno.lstat(path).catch(() => undefined);
    if (info?.uid === 0) paths.push(path);
    if (info?.isDirectory && levels > 1) paths.push(...await pathsOfRoot(path, levels - 1));
  }
  return paths;
}
