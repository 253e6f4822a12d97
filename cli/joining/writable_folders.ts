/** Turns the paths that plugins write into the folders that a systemd unit has to mount writable. */
import { dirname } from "node:path";

/**
 * Returns existing folders, except those within the state folder. A file is replaced by a rename,
 * and a missing path is created by its plugin, so both need the folder around them.
 * @param owner the uid that gets the folders which this creates.
 */
export async function writableFolders(
  paths: readonly string[],
  stateDir: string,
  owner: number,
): Promise<string[]> {
  const folders = new Set<string>();
  for (const path of paths) {
    if (`${path}/`.startsWith(`${stateDir}/`)) continue;
    const isFolder = (await statOf(path))?.isDirectory ?? dirname(path) === "/";
    const folder = isFolder ? path : dirname(path);
    folders.add(folder);
    if (await statOf(folder) !== undefined) continue;
    await Deno.mkdir(folder, { recursive: true });
    await Deno.chown(folder, owner, null);
  }
  return [...folders];
}

async function statOf(path: string): Promise<Deno.FileInfo | undefined> {
  try {
    return await Deno.stat(path);
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return undefined;
    throw error;
  }
}
