/** Types and helpers shared by uploads and downloads. */
import { createHash, type Hash } from "node:crypto";
import { backoffMs, codeOf, hasTrait, type Host, MycnetError, textOf } from "../../../core/mod.ts";
import type { AdminClient } from "../../admin_client.ts";

/** Receives the progress of a copy. */
export interface Progress {
  /** Bytes that were copied so far. */
  bytes: number;
  /** The total size in bytes, once known. */
  total: number | undefined;
  /** Shows a message instead of the statistics until bytes move again. */
  note(text: string): void;
}

/** The dependencies and settings of a copy. */
export interface CopyContext {
  readonly client: AdminClient;
  readonly host: Host;
  readonly progress: Progress;
  /** The number of retries allowed without progress. */
  readonly retries: number;
  readonly signal: AbortSignal;
  /** Whether to skip a file whose destination has the same content. Default false. */
  readonly skipEqual?: boolean;
  /** Whether a file keeps its modification time. Default false. */
  readonly preserve?: boolean;
}

/** The result of copying a file. */
export interface CopyResult {
  /** The size of the whole file. */
  readonly bytes: number;
  /** The hexadecimal SHA-256 of the whole file, verified on both ends. */
  readonly sha256: string;
  /** The offset of the first attempt: the bytes that an earlier run of the command had copied. */
  readonly resumedAt: number;
  readonly attempts: number;
  /** Set if the destination was identical, so that nothing was copied. */
  readonly isUnchanged?: true;
}

/** Counts of skipped entries, by reason. */
export interface SkipCounts {
  /** Symbolic links, which are not followed. */
  readonly links: number;
  /** Entries that are neither files nor folders. */
  readonly special: number;
}

/** A file or folder that could not be copied. */
export interface Failure {
  /** Relative to the copied folder; empty for that folder itself. */
  readonly path: string;
  readonly code: string;
  readonly message: string;
}

/** The result of copying a folder. */
export interface CopiedTree {
  /** Files that were copied. */
  readonly files: number;
  /** The number of subfolders. */
  readonly folders: number;
  /** The total size of the copied files. */
  readonly bytes: number;
  /** The part of `bytes` that an earlier run of the command had copied. */
  readonly resumed: number;
  /** Files whose destination was identical. */
  readonly unchanged: number;
  readonly skipped: SkipCounts;
  /** The paths of the first skipped links, if any are known. */
  readonly skippedLinks?: readonly string[];
  /** The number of files and folders that could not be copied. A folder counts once. */
  readonly failed: number;
  /** The first few failures. */
  readonly failures: readonly Failure[];
  /** The error that aborted the copy when the node was lost. */
  readonly ended?: Error;
}

/**
 * Retries after a broken link or a node restart, with exponential backoff. Only attempts without
 * progress count towards the limit: an attempt that moved bytes resets the count.
 */

/** Half of each delay is random, so that many copies to one node do not retry at once. */
const backoff = { initial: 100, cap: 5000, least: 0.5 };

/** Whether an error is transient. */
export function isTransient(error: unknown): boolean {
  return hasTrait(error, "transient", "closed");
}

/**
 * Runs `attempt` until it succeeds.
 * @returns its result and the number of attempts.
 * @throws a permanent error, or the last error when the retries are used up.
 */
export async function retrying<T>(
  { host, signal, retries, progress }: Omit<CopyContext, "client">,
  attempt: () => Promise<T>,
): Promise<{ readonly value: T; readonly attempts: number }> {
  let idle = 0;
  for (let attempts = 1;; attempts++) {
    const before = progress.bytes;
    try {
      return { value: await attempt(), attempts };
    } catch (caught) {
      if (signal.aborted) throw signal.reason;
      const error = asLinkError(caught);
      if (!isTransient(error)) throw error;
      idle = progress.bytes > before ? 1 : idle + 1;
      if (idle > retries) throw error;
      progress.note(`interrupted (${error.message}); retrying`);
      await host.sleep(backoffMs(backoff, idle - 1, host.random()), signal);
    }
  }
}

/** Retries a small request until it is answered. @throws as {@linkcode retrying}. */
export async function retryRequest<T>(copying: CopyContext, ask: () => Promise<T>): Promise<T> {
  // The progress of other files must not reset this request's retry count.
  const progress = { bytes: 0, total: 0, note: (text: string) => copying.progress.note(text) };
  return (await retrying({ ...copying, progress }, ask)).value;
}

/** Maps the errors that `fetch` throws for a truncated body to `link_lost`. */
function asLinkError(error: unknown): Error {
  if (codeOf(error) !== undefined && error instanceof Error) return error;
  const isNetwork = error instanceof TypeError || error instanceof Deno.errors.Http ||
    error instanceof Deno.errors.ConnectionReset || error instanceof Deno.errors.BrokenPipe;
  if (!isNetwork) return error instanceof Error ? error : new Error(textOf(error));
  return new MycnetError("link_lost", `the connection to the node was lost: ${error.message}`, {
    cause: error,
  });
}

/**
 * The incremental SHA-256 of a file whose chunks may be seen more than once.
 *
 * A copy may resume before the hashed prefix ends (the receiver lost the bytes in flight) or after
 * it (an earlier run of the command got further). Bytes that were hashed are skipped, and a gap is
 * read from disk.
 */

/** The size of one disk read, in bytes. */
const chunkBytes = 256 * 1024;

/** A hash that tracks its offset in the file. */
export class RunningHash {
  #hash: Hash = createHash("sha256");
  #at = 0;

  /** The number of bytes hashed. */
  get bytes(): number {
    return this.#at;
  }

  /** Adds a chunk that starts at offset `at`, which must not exceed `bytes`. */
  update(at: number, piece: Uint8Array): void {
    const skip = this.#at - at;
    if (skip >= piece.length) return;
    this.#hash.update(skip === 0 ? piece : piece.subarray(skip));
    this.#at = at + piece.length;
  }

  /** Hashes the missing bytes before offset `to`, and leaves the file positioned there. */
  async catchUp(file: Deno.FsFile, to: number): Promise<void> {
    if (this.#at < to) {
      await file.seek(this.#at, Deno.SeekMode.Start);
      const buffer = new Uint8Array(chunkBytes);
      while (this.#at < to) {
        const count = await file.read(buffer.subarray(0, Math.min(chunkBytes, to - this.#at)));
        if (count === null) break;
        this.update(this.#at, buffer.subarray(0, count));
      }
    }
    await file.seek(to, Deno.SeekMode.Start);
  }

  /** Returns the hexadecimal digest so far. More bytes may be added afterwards. */
  digest(): string {
    return this.#hash.copy().digest("hex");
  }
}

/** Returns an id that is the same for the same parts. */
export function idOf(...parts: readonly unknown[]): string {
  return createHash("sha256").update(JSON.stringify(parts)).digest("hex").slice(0, 32);
}
