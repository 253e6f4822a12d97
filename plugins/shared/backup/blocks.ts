/** The contents of a backup file. They name no node, shard or certificate. */
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { codecLimits, decodeViews, encodeShared } from "@mycnet/protocols/codec";
import type { TimerTuple } from "@mycnet/protocols/sessions";

/** A whole session. Times are in ms since the epoch, and 0 if they are not recorded. */
export type SessionImage = readonly [
  key: string,
  stateVersion: number,
  state: Uint8Array,
  changedAt: number,
  usedAt?: number,
  timers?: readonly TimerTuple[],
  /** The numbers before its first event and its first retained one, and the retained events. */
  events?: readonly [start: number, dropped: number, values: readonly Uint8Array[]],
];

/** The stored result of a call with an idempotency key. */
export type ResultImage = readonly [
  key: string,
  idempotencyKey: string,
  expiresAt: number,
  value: Uint8Array,
];

/** A key of a store, or a cron job's record. */
export type RecordImage = readonly [key: string, value: Uint8Array, expiresAt?: number];

/** The first block. */
export interface HeaderBlock {
  readonly kind: "header";
  readonly cluster: string;
  readonly release: number;
  readonly takenAt: number;
  /** The durable session types in the file, also those without a session. */
  readonly types: readonly string[];
  /** Those of the types that hold jobs or runs. Older files lack it. */
  readonly engines?: readonly string[];
  /** The types that no node hosted, and that the file lacks. Older files lack it. */
  readonly omittedTypes?: readonly string[];
  /** The stores without a key that the node had opened. Older files lack it. */
  readonly emptyStores?: readonly (readonly [tier: RecordsBlock["tier"], table: string])[];
  /** See `undonePeriods` in partial_restores.ts. Older files lack it. */
  readonly undonePeriods?: readonly (readonly [from: number, to: number])[];
}

/** Some sessions of one type. */
export interface SessionsBlock {
  readonly kind: "sessions";
  readonly type: string;
  readonly sessions: readonly SessionImage[];
  readonly results: readonly ResultImage[];
  /** The highest event number that a deleted session has used. */
  readonly lastEvent: number;
}

/** Some records of one table: `store/<name>` or `cron`. */
export interface RecordsBlock {
  readonly kind: "records";
  readonly tier: "primary" | "latent";
  readonly table: string;
  readonly records: readonly RecordImage[];
}

/** A unit of compression and encryption. */
export type Block = HeaderBlock | SessionsBlock | RecordsBlock;

/** A compressed block, with the number of its sessions. */
export interface PackedBlock {
  readonly bytes: Uint8Array;
  readonly sessions: number;
}

/** A block ends with the item that takes it beyond this size, in bytes. */
export const blockBytes: number = 256 * 1024;

/** Encodes and compresses a block. */
export function packBlock(block: Block): PackedBlock {
  const params = { [constants.ZSTD_c_compressionLevel]: 1 };
  const { buffer, byteOffset, length } = zstdCompressSync(encodeShared(block), { params });
  const sessions = block.kind === "sessions" ? block.sessions.length : 0;
  return { bytes: new Uint8Array(buffer, byteOffset, length), sessions };
}

/** Reverses {@linkcode packBlock}, without validating the result. */
export function unpackBlock(bytes: Uint8Array): unknown {
  // Most blocks fit one such chunk, which then needs no copy.
  const options = { maxOutputLength: codecLimits.bytes, chunkSize: 1.25 * blockBytes };
  return decodeViews(zstdDecompressSync(bytes, options));
}
