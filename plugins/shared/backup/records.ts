/** The coordination records that backups share with other plugins. */
import { tryDecode } from "../encoding/decoding.ts";

/** The table of the backups plugin. Only full nodes may write it. */
export const backupsTable = "mycnet.backups";
/** Exists while a restore replaces the stores, which then do not answer. */
export const storesClosed = { table: backupsTable, key: "stores-closed" } as const;
/** Holds the number above which the last recovery, or restore from another cluster, has raised all epochs. */
export const floorRecord = { table: backupsTable, key: "floor" } as const;

/** The status of the schedule. Its `scheduledAt` gives the id in the names of its files. */
export const scheduleRecord = { table: backupsTable, key: "schedule" } as const;

/** Returns the number in {@linkcode floorRecord}, or 0 if there is none. */
export function decodeFloor(value: Uint8Array | undefined): number {
  const floor = value && tryDecode(value);
  return Number.isSafeInteger(floor) ? floor as number : 0;
}

/** The records of transactions. */
export const transactionsTable = "mycnet.transactions";
