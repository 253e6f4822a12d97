/**
 * The reserve of free space on a node's disk. A deletion needs room too: it is written to the journal
 * and the database before a merge frees anything. So growth stops while that room is still there.
 */
import { CallError, type Databases } from "../../../core/mod.ts";

const mebibyte = 1024 * 1024;
/** Holds a journal between two checkpoints, and the rows that wait in memory. */
const minReserveBytes = 64 * mebibyte;
/** What a node has in flight does not grow with its disk, and a large disk may well be 99% used. */
const maxReserveBytes = 512 * mebibyte;
/** The most that one writer adds between two measurements. */
const unmeasuredBytes = mebibyte / 4;

/** The part of `Databases` that measures the disk. */
export type Disk = Pick<Databases, "freeBytes" | "reserveBytes">;

/** Returns the reserve of a disk of this size, unless one is configured. */
export function defaultReserveBytes(diskBytes: number): number {
  const wanted = Math.min(maxReserveBytes, Math.max(minReserveBytes, diskBytes / 10));
  return Math.floor(Math.min(wanted, diskBytes / 3));
}

/** Returns the free bytes beyond the reserve: negative within it, and infinite if unknown. */
export function spareBytes(disk: Disk | undefined): number {
  return (disk?.freeBytes?.() ?? Infinity) - (disk?.reserveBytes?.() ?? 0);
}

/** True if less than twice the reserve is free. */
export function isNearReserve(disk: Disk | undefined): boolean {
  return spareBytes(disk) < (disk?.reserveBytes?.() ?? 0);
}

/** True if more than half of the reserve is used. The rest is needed to delete anything. */
export function isNearlyFull(disk: Disk | undefined): boolean {
  return spareBytes(disk) < -(disk?.reserveBytes?.() ?? 0) / 2;
}

/** Returns the databases' disk, if a folder is on it. Other disks have no reserve. */
export function diskOf([databases]: Iterable<Databases>, folder: string): Disk | undefined {
  return databases?.sharesDisk?.(folder) ? databases : undefined;
}

/** Keeps a series of writes out of the reserve, without measuring the disk for each. */
export class WriteAllowance {
  readonly #disk: Disk | undefined;
  #leftBytes = 0;

  constructor(disk: Disk | undefined) {
    this.#disk = disk;
  }

  /** Counts a write, or returns the error if it does not fit. @param what names it there. */
  take(bytes: number, what: string): CallError | undefined {
    if (bytes > this.#leftBytes) {
      this.#leftBytes = Math.min(spareBytes(this.#disk), bytes + unmeasuredBytes);
    }
    if (bytes > this.#leftBytes) {
      return diskRefusal(`${what} does not fit beside this node's reserve of free disk space`);
    }
    this.#leftBytes -= bytes;
    return undefined;
  }
}

/** Returns the error for work that would use the reserve. */
export function diskRefusal(message: string): CallError {
  return new CallError("unavailable", message, {
    details: { reason: "disk_short" },
    remedy: "Delete data, free other disk space, or add hosts. Nothing was changed.",
  });
}

/** Refuses to start work whose temporary data would use the reserve. @throws `unavailable`. */
export function checkRoom(disk: Disk | undefined, bytes: number): void {
  const lacking = bytes - spareBytes(disk);
  if (lacking > 0) throw diskRefusal(`it needs ${megabytes(lacking)} more free disk space`);
}

/** Formats a size for a message. */
export function megabytes(bytes: number): string {
  return `${Math.ceil(bytes / 1e6)} MB`;
}

/** Passes on the chunks of a file for as long as they fit beside the reserve. @throws `unavailable`. */
export async function* besideReserve(
  disk: Disk | undefined,
  chunks: AsyncIterable<Uint8Array>,
  what: string,
): AsyncGenerator<Uint8Array> {
  const allowance = new WriteAllowance(disk);
  for await (const chunk of chunks) {
    const refusal = allowance.take(chunk.length, what);
    if (refusal !== undefined) throw refusal;
    yield chunk;
  }
}
