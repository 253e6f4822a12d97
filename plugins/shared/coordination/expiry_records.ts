/**
 * Expiry records: how a store's key gets a time to live on any engine, without a new stored format.
 *
 * A write with a `ttl` also writes a record to the table `expiry`, in the same transaction. That
 * record applies only while the key is still at the record's revision, so any later write, by any
 * release, cancels it.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { createHash } from "node:crypto";
import type { TableWrite } from "../../../core/mod.ts";

/** The table of expiry records. */
export const expiryTable = "expiry";

/** When a key expires. */
export interface Expiry {
  readonly table: string;
  readonly key: string;
  /** The cluster's time as the writer knows it, in ms since the epoch. */
  readonly at: number;
}

/** The key of an expiry record. It is a hash, because table and key together may be too long. */
export function expiryKey(table: string, key: string): string {
  return createHash("sha256").update(JSON.stringify([table, key])).digest("base64url").slice(0, 27);
}

/** The write that records an expiry. */
export function expiryWrite({ table, key, at }: Expiry): TableWrite {
  return { table: expiryTable, key: expiryKey(table, key), value: encode([table, key, at]) };
}

/** Decodes an expiry record. Returns undefined unless it is well-formed and names a store. */
export function decodeExpiry(value: Uint8Array): Expiry | undefined {
  try {
    const [table, key, at] = decode(value) as [string, string, number];
    const isValid = table.startsWith("store/") && typeof key === "string" && Number.isFinite(at);
    return isValid ? { table, key, at } : undefined;
  } catch {
    return undefined;
  }
}
