/**
 * The reserve of free space on a node's disk. A deletion needs room too: it is written to the journal
 * and the database before a merge frees anything. So growth stops while that room is still there.
 */
import type { Databases } from "../../../core/contracts/store.ts";
import { CallError } from "../../../core/kit/failure.ts";

const mebibyte = 1024 * 1024;
/** Holds a journal between two checkpoints, and the rows that wait in memory. */
const minReserveBytes = 64 * mebibyte;
/** What a node has in flight does not grow with its disk, and a large disk may well be 99% used. */
const maxReserveBytes = 512 * mebibyte;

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

/** Returns the error for work that would use the reserve. */
export function diskRefusal(message: string): CallError {
  return new CallError("unavailable", message, {
    details: { reason: "disk_short" },
    remedy: "Delete data, free other disk space, or add hosts. Nothing was changed.",
  });
}

/** Formats a size for a message. */
export function megabytes(bytes: number): string {
  return `${Math.ceil(bytes / 1e6)} MB`;
}
