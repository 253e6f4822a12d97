/**
 * Walks and copies a folder tree, in either direction.
 *
 * The walk is depth-first and paged, so memory grows with the tree's depth and not with its size. A
 * folder is created before its contents. Small files are copied in batches, and several batches or
 * files concurrently. What a batch leaves out is copied by itself, with retries.
 *
 * A failure is counted and the walk continues. The copy aborts only if an entry has used up its
 * retries on a transient error and a probe of the node fails too.
 */
import { codeOf, forEachConcurrently, MycnetError, textOf } from "../../../core/mod.ts";
import { batchLimits } from "../../../plugins/communication/bulk/files/protocol.ts";
import {
  type CopiedTree,
  type CopyContext,
  type CopyResult,
  type Failure,
  isTransient,
  type Progress,
} from "./copying.ts";

/** The number of files or batches copied concurrently. */
const maxConcurrentCopies = 4;
/** The number of failures that are reported individually. */
const maxFailures = 10;
/** The number of skipped links that are named. */
const maxNamedLinks = 100;
/** The longest path that a node takes, in UTF-16 units. */
const maxPath = 1024;

/** A file or subfolder. */
export interface Entry {
  readonly name: string;
  readonly kind: "file" | "folder";
  /** In bytes. */
  readonly size: number;
  /** Permission bits. */
  readonly mode: number;
}

/** One page of a folder listing. */
export interface Page {
  readonly entries: readonly Entry[];
  /** Names that cannot be copied, as far as they can be displayed. */
  readonly unfit: readonly string[];
  readonly skipped: CopiedTree["skipped"];
  /** The names of the skipped links. */
  readonly links: readonly string[];
}

/** The operations of one direction. Paths are relative to the tree's root, which is "". */
export interface Tree {
  /** Lists a source folder. */
  pages(folder: string): AsyncIterable<Page>;
  /** Creates a destination folder unless it exists. */
  make(folder: string, mode: number): Promise<void>;
  /** Copies a file. */
  copy(copying: CopyContext, file: string): Promise<CopyResult>;
  /** Copies small files together, without retries. Returns the results of those that it has copied. */
  copyBatch(copying: CopyContext, files: readonly string[]): Promise<Map<string, CopyResult>>;
  /** Sends the node one small request, without retries. */
  probe(): Promise<unknown>;
}

/** The progress of a folder copy. */
export interface TreeProgress extends Progress {
  /** The number of files processed. */
  files: number | undefined;
}

/** A file that the walk has found. */
interface ListedFile {
  readonly path: string;
  readonly size: number;
}

/** A folder that is being walked. */
interface Level {
  readonly path: string;
  readonly pages: AsyncIterator<Page>;
  entries: readonly Entry[];
  at: number;
}

/**
 * Copies a folder's contents to an existing destination. @throws only if the command is cancelled.
 */
export async function copyTree(
  copying: CopyContext & { readonly progress: TreeProgress },
  tree: Tree,
): Promise<CopiedTree> {
  const walk = new Walk(copying, tree);
  await walk.run();
  copying.signal.throwIfAborted();
  return walk.outcome();
}

/** Joins two paths, either of which may be empty. */
export function joinRelative(folder: string, path: string): string {
  return folder === "" || path === "" ? folder + path : `${folder}/${path}`;
}

/** The error for a name that cannot be copied. */
function invalidNameError(name: string): MycnetError {
  // File names are bytes. Invalid UTF-8 is decoded as U+FFFD, and such a name cannot be opened.
  const why = name.includes("\ufffd")
    ? "its name is not UTF-8"
    : "its name contains unsupported characters";
  return new MycnetError("invalid_argument", `${why}: rename it, and copy again`);
}

class Walk {
  readonly #copying: CopyContext;
  readonly #progress: TreeProgress;
  readonly #tree: Tree;
  /** Cancels the copies in flight when the node is lost. */
  readonly #stop = new AbortController();
  readonly #running = new Set<Promise<void>>();
  /** Resolved when a running copy ends. */
  #slotFreed: PromiseWithResolvers<void> | undefined;
  readonly #failures: Failure[] = [];
  readonly #skipped = { links: 0, special: 0 };
  readonly #links: string[] = [];
  /** The small files that wait for their batch to fill. */
  #batch: ListedFile[] = [];
  #batchBytes = 0;
  #files = 0;
  #folders = 0;
  #bytes = 0;
  #resumed = 0;
  #unchanged = 0;
  #failed = 0;
  #ended: Error | undefined;

  constructor(copying: CopyContext & { readonly progress: TreeProgress }, tree: Tree) {
    const signal = AbortSignal.any([copying.signal, this.#stop.signal]);
    this.#copying = { ...copying, signal, skipEqual: true };
    this.#progress = copying.progress;
    this.#progress.files = 0;
    this.#progress.total = 0;
    this.#tree = tree;
  }

  async run(): Promise<void> {
    const levels = [this.#level("")];
    try {
      while (levels.length > 0 && !this.#copying.signal.aborted) {
        const level = levels.at(-1)!;
        const entry = await this.#next(level);
        if (entry === undefined) {
          levels.pop();
          continue;
        }
        const path = joinRelative(level.path, entry.name);
        if (entry.kind === "file") await this.#add({ path, size: entry.size });
        else if (await this.#make(path, entry.mode)) levels.push(this.#level(path));
      }
      await this.#startBatch();
    } finally {
      for (const { pages } of levels) await pages.return?.();
      await Promise.all(this.#running);
    }
  }

  outcome(): CopiedTree {
    return {
      files: this.#files,
      folders: this.#folders,
      bytes: this.#bytes,
      resumed: this.#resumed,
      unchanged: this.#unchanged,
      skipped: { ...this.#skipped },
      ...this.#links.length > 0 && { skippedLinks: this.#links },
      failed: this.#failed,
      failures: this.#failures,
      ...(this.#ended === undefined ? {} : { ended: this.#ended }),
    };
  }

  #level(path: string): Level {
    return { path, pages: this.#tree.pages(path)[Symbol.asyncIterator](), entries: [], at: 0 };
  }

  /** Returns the next entry of a folder, or undefined at its end or after a listing error. */
  async #next(level: Level): Promise<Entry | undefined> {
    while (level.at === level.entries.length) {
      try {
        const { done, value } = await level.pages.next();
        if (done) return undefined;
        await this.#take(level, value);
      } catch (error) {
        await this.#fail(level.path, error);
        return undefined;
      }
    }
    return level.entries[level.at++];
  }

  async #take(level: Level, { entries, unfit, skipped, links }: Page): Promise<void> {
    level.entries = entries;
    level.at = 0;
    this.#skipped.links += skipped.links;
    this.#skipped.special += skipped.special;
    const named = links.slice(0, maxNamedLinks - this.#links.length);
    this.#links.push(...named.map((name) => joinRelative(level.path, name)));
    for (const { kind, size } of entries) {
      if (kind === "file") this.#progress.total! += size;
    }
    for (const name of unfit) {
      await this.#fail(joinRelative(level.path, name), invalidNameError(name));
    }
  }

  async #make(path: string, mode: number): Promise<boolean> {
    try {
      // A faulty node could report endlessly nested folders.
      if (path.length > maxPath) throw new MycnetError("too_large", "the path is too long");
      await this.#tree.make(path, mode);
      this.#folders++;
      return true;
    } catch (error) {
      await this.#fail(path, error);
      return false;
    }
  }

  async #add(file: ListedFile): Promise<void> {
    if (file.size > batchLimits.fileBytes) {
      return await this.#start(() => this.#copy(file));
    }
    const isFull = this.#batch.length === batchLimits.files ||
      this.#batchBytes + file.size > batchLimits.bytes;
    if (isFull) await this.#startBatch();
    this.#batch.push(file);
    this.#batchBytes += file.size;
  }

  async #startBatch(): Promise<void> {
    const files = this.#batch;
    this.#batch = [];
    this.#batchBytes = 0;
    if (files.length > 0) await this.#start(() => this.#copyBatch(files));
  }

  /** Starts a copy as soon as the concurrency limit allows. */
  async #start(work: () => Promise<void>): Promise<void> {
    while (this.#running.size >= maxConcurrentCopies) {
      // Not `Promise.race`: every race would leak a reaction on the promise of a slow file.
      this.#slotFreed = Promise.withResolvers();
      await this.#slotFreed.promise;
    }
    const copy = work().finally(() => {
      this.#running.delete(copy);
      this.#slotFreed?.resolve();
    });
    this.#running.add(copy);
  }

  async #copyBatch(files: readonly ListedFile[]): Promise<void> {
    if (this.#copying.signal.aborted) return;
    let results = new Map<string, CopyResult>();
    try {
      results = await this.#tree.copyBatch(this.#copying, files.map((it) => it.path));
    } catch {
      // The files are then copied one by one, which retries and reports each of them.
    }
    for (const { path, size } of files) {
      const copied = results.get(path);
      if (copied === undefined) continue;
      this.#count(copied, size);
      this.#progress.bytes += copied.bytes;
      this.#progress.files!++;
    }
    const rest = files.filter((it) => !results.has(it.path));
    await forEachConcurrently(rest, maxConcurrentCopies, (it) => this.#copy(it));
  }

  async #copy({ path, size }: ListedFile): Promise<void> {
    if (this.#copying.signal.aborted) return;
    const progress = new FileProgress(this.#progress);
    try {
      const copied = await this.#tree.copy({ ...this.#copying, progress }, path);
      this.#count(copied, size);
      progress.bytes = copied.bytes;
    } catch (error) {
      progress.bytes = 0;
      this.#progress.total! -= size;
      await this.#fail(path, error);
    }
    this.#progress.files!++;
  }

  #count(copied: CopyResult, listedSize: number): void {
    if (copied.isUnchanged) this.#unchanged++;
    else {
      this.#files++;
      this.#bytes += copied.bytes;
      this.#resumed += copied.resumedAt;
    }
    // The file may have grown since it was listed.
    this.#progress.total! += copied.bytes - listedSize;
  }

  async #fail(path: string, error: unknown): Promise<void> {
    if (!this.#copying.signal.aborted && isTransient(error) && !await this.#nodeResponds()) {
      this.#ended ??= error as Error;
      this.#stop.abort(error);
    }
    // An entry that was cancelled with the whole copy is not counted as failed.
    if (this.#copying.signal.aborted) return;
    this.#failed++;
    if (this.#failures.length === maxFailures) return;
    const message = textOf(error);
    this.#failures.push({ path, code: codeOf(error) ?? "internal", message });
  }

  async #nodeResponds(): Promise<boolean> {
    try {
      await this.#tree.probe();
      return true;
    } catch (error) {
      return !isTransient(error);
    }
  }
}

/** The progress of one file, which is added to that of the tree. */
class FileProgress implements Progress {
  total: number | undefined;
  readonly #all: Progress;
  #bytes = 0;

  constructor(all: Progress) {
    this.#all = all;
  }

  get bytes(): number {
    return this.#bytes;
  }

  set bytes(bytes: number) {
    this.#all.bytes += bytes - this.#bytes;
    this.#bytes = bytes;
  }

  note(text: string): void {
    this.#all.note(text);
  }
}
