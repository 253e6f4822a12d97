/** `Deno.FsFile` over a file handle of Node.js. */
import type { Stats } from "node:fs";
import type { FileHandle } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { tryLockWithSqlite } from "../../plugins/shared/storage/sqlite_lock.ts";

/** How often `lock` tries again, in ms. */
const lockRetryMs = 20;
const chunkBytes = 65_536;

/** Converts the result of a `stat`. */
export function infoOf(stats: Stats): Deno.FileInfo {
  const { atime, birthtime, ctime, mtime } = stats;
  return {
    ...stats,
    atime,
    birthtime,
    ctime,
    mtime,
    isFile: stats.isFile(),
    isDirectory: stats.isDirectory(),
    isSymlink: stats.isSymbolicLink(),
    isBlockDevice: stats.isBlockDevice(),
    isCharDevice: stats.isCharacterDevice(),
    isFifo: stats.isFIFO(),
    isSocket: stats.isSocket(),
  };
}

type Members = "read" | "write" | "seek" | "stat" | "sync" | "syncData" | "truncate" | "readable";

/** An open file or folder. */
export class OpenFile implements Pick<Deno.FsFile, Members | "lock" | "tryLock" | "close"> {
  readonly #path: string;
  readonly #handle: FileHandle;
  /** Node.js cannot seek. Until the first `seek`, this is null: the system's own position. */
  #position: number | null = null;
  #lock: Disposable | undefined;

  constructor(path: string, handle: FileHandle) {
    this.#path = path;
    this.#handle = handle;
  }

  async read(into: Uint8Array): Promise<number | null> {
    if (into.length === 0) return 0;
    const { bytesRead } = await this.#handle.read(into, 0, into.length, this.#position);
    if (this.#position !== null) this.#position += bytesRead;
    return bytesRead === 0 ? null : bytesRead;
  }

  async write(bytes: Uint8Array): Promise<number> {
    const { bytesWritten } = await this.#handle.write(bytes, 0, bytes.length, this.#position);
    if (this.#position !== null) this.#position += bytesWritten;
    return bytesWritten;
  }

  /** The offset counts from the start, which is the only member of `SeekMode` here. */
  seek(offset: number | bigint): Promise<number> {
    this.#position = Number(offset);
    return Promise.resolve(this.#position);
  }

  /** The rest of the file. It closes the file when it ends or is cancelled. */
  get readable(): ReadableStream<Uint8Array<ArrayBuffer>> {
    return new ReadableStream({
      pull: async (controller) => {
        const chunk = new Uint8Array(chunkBytes);
        const length = await this.read(chunk).catch((error) => {
          this.close();
          throw error;
        });
        if (length !== null) return controller.enqueue(chunk.subarray(0, length));
        this.close();
        controller.close();
      },
      cancel: () => this.close(),
    });
  }

  async stat(): Promise<Deno.FileInfo> {
    return infoOf(await this.#handle.stat());
  }

  sync(): Promise<void> {
    return this.#handle.sync();
  }

  syncData(): Promise<void> {
    return this.#handle.datasync();
  }

  truncate(length?: number): Promise<void> {
    return this.#handle.truncate(length);
  }

  /** The lock is always exclusive. Node.js has no flock. */
  async tryLock(): Promise<boolean> {
    this.#lock ??= await tryLockWithSqlite(this.#path);
    return this.#lock !== undefined;
  }

  async lock(): Promise<void> {
    while (!await this.tryLock()) await sleep(lockRetryMs);
  }

  close(): void {
    this.#lock?.[Symbol.dispose]();
    this.#lock = undefined;
    this.#handle.close().catch(() => {}); // What must be durable has been synced.
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
