/**
 * Removes the partial files that no transfer will resume: those that have not changed for `partTtl`,
 * and those whose destination another transfer has taken over.
 */
import { join } from "node:path";
import { type Host, LazyTimer } from "../../../../core/mod.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { destinationKey, isPartial } from "../../../shared/storage/partial_files.ts";
import { lstatIfExists } from "../../../shared/storage/state_files.ts";

/** The most entries that one search examines, and the most destinations that are watched. */
const maxEntries = 100_000;
/** The least time between searches of a folder, in ms. A copy of many files would start many. */
const searchEveryMs = 60_000;
const maxSearchedFolders = 256;
/** An upload pauses between its chunks. After so long, one that has a successor is over, in ms. */
const abandonedMs = 60_000;

/** The dependencies of a {@linkcode PartSweeper}. */
export interface SweeperSetup {
  readonly host: Pick<Host, "now" | "wallTime" | "after">;
  readonly partTtlMs: number;
  /** True while a transfer or a commit has a part open. */
  isInUse(part: string): boolean;
}

/** Watches the partial files of a shared folder. It has a timer only while there are some. */
export class PartSweeper implements Disposable {
  readonly #setup: SweeperSetup;
  /** The paths of the parts, by `destinationKey`. */
  readonly #parts = new Map<string, Set<string>>();
  readonly #searchedMs = new LruCache<number>(maxSearchedFolders);
  readonly #timer: LazyTimer;
  #isStopped = false;

  constructor(setup: SweeperSetup) {
    this.#setup = setup;
    this.#timer = new LazyTimer(setup.host, () => void this.#sweepAll());
  }

  /** Watches a part until it is gone. */
  watch(part: string): void {
    if (this.#isStopped || this.#parts.size >= maxEntries) return;
    this.#parts.getOrInsertComputed(destinationKey(part), () => new Set()).add(part);
    this.#schedule();
  }

  /** Notes that a part has been moved or removed. */
  forget(part: string): void {
    const key = destinationKey(part);
    const parts = this.#parts.get(key);
    parts?.delete(part);
    if (parts?.size === 0) this.#parts.delete(key);
  }

  /** Finds the parts that an earlier process has left below a folder. It never throws. */
  async searchTree(root: string): Promise<void> {
    const folders = [root];
    for (let left = maxEntries; left > 0 && folders.length > 0 && !this.#isStopped;) {
      left -= await this.#search(folders.pop()!, left, (it) => folders.push(it));
    }
  }

  /** Makes way for a transfer that starts or resumes with this part. */
  async prepare(folder: string, part: string): Promise<void> {
    const nowMs = this.#setup.host.now();
    if (nowMs - (this.#searchedMs.get(folder) ?? -Infinity) >= searchEveryMs) {
      this.#searchedMs.set(folder, nowMs);
      await this.#search(folder, maxEntries, () => {});
    }
    for (const other of this.#parts.get(destinationKey(part)) ?? []) {
      if (other !== part) await this.#removeIfIdle(other, abandonedMs);
    }
  }

  [Symbol.dispose](): void {
    this.#isStopped = true;
    this.#timer[Symbol.dispose]();
  }

  /** Returns how many entries it has examined. */
  async #search(folder: string, most: number, onFolder: (path: string) => void): Promise<number> {
    let count = 0;
    try {
      for await (const { name, isFile, isDirectory } of Deno.readDir(folder)) {
        count++;
        if (count > most || this.#isStopped) break;
        const path = join(folder, name);
        if (isDirectory) onFolder(path);
        if (!isFile || !isPartial(name)) continue;
        this.watch(path);
        await this.#removeIfIdle(path, this.#setup.partTtlMs);
      }
    } catch {
      // A folder that cannot be read has no parts of this node.
    }
    return count;
  }

  #schedule(): void {
    const { host, partTtlMs } = this.#setup;
    if (this.#isStopped || this.#parts.size === 0) return;
    this.#timer.by(host.now() + Math.min(partTtlMs / 4, 10 * searchEveryMs));
  }

  async #sweepAll(): Promise<void> {
    for (const parts of this.#parts.values()) {
      for (const part of parts) await this.#removeIfIdle(part, this.#setup.partTtlMs);
    }
    this.#schedule();
  }

  async #removeIfIdle(part: string, idleMs: number): Promise<void> {
    const { host, isInUse } = this.#setup;
    try {
      const changedAt = (await lstatIfExists(part))?.mtime?.getTime();
      if (this.#isStopped || isInUse(part)) return;
      if (changedAt !== undefined && host.wallTime() - changedAt < idleMs) return;
      if (changedAt !== undefined) await Deno.remove(part);
      this.forget(part);
    } catch {
      // The next sweep tries again.
    }
  }
}
