/** Removes the partial files that killed downloads of other versions have left. */
import { dirname, join } from "node:path";
import { LruCache } from "../../../plugins/shared/collections/lru_cache.ts";
import { destinationKey, isPartial } from "../../../plugins/shared/storage/partial_files.ts";
import { ignoreNotFound } from "../../../plugins/shared/storage/state_files.ts";

/** A copy of a folder comes back to it after each subfolder. */
const maxFolders = 1024;

/** The partial files that were there before one run of the command. Each folder is read once. */
export class Leftovers {
  readonly #folders = new LruCache<Promise<Map<string, string[]>>>(maxFolders);

  /** Removes the other partial files of the same destination. */
  async removeOthers(partial: string): Promise<void> {
    for (const other of await this.#ofDestination(partial)) {
      if (other !== partial) await Deno.remove(other).catch(ignoreNotFound);
    }
  }

  /** Removes a partial file if an earlier run has left it. */
  async remove(partial: string): Promise<void> {
    const found = await this.#ofDestination(partial);
    if (found.includes(partial)) await Deno.remove(partial).catch(ignoreNotFound);
  }

  async #ofDestination(partial: string): Promise<readonly string[]> {
    const folder = dirname(partial);
    const found = await (this.#folders.get(folder) ?? this.#folders.set(folder, search(folder)));
    return found.size === 0 ? [] : found.get(destinationKey(partial)) ?? [];
  }
}

/** Returns the partial files of a folder, by `destinationKey`. */
async function search(folder: string): Promise<Map<string, string[]>> {
  const paths: string[] = [];
  try {
    for await (const { name, isFile } of Deno.readDir(folder)) {
      if (isFile && isPartial(name)) paths.push(join(folder, name));
    }
  } catch {
    // The download reports a folder that it cannot write to.
  }
  return Map.groupBy(paths, destinationKey);
}
