/**
 * The entries of a shard's log. A shard is a table of rows, and an entry replaces some of them, so
 * applying an entry again is harmless and needs no knowledge of the session type.
 *
 *     entry   = version time count row* receipt*
 *     row     = key (0 | 1 due value)
 *     receipt = client sequence acknowledged expires (0 result | row-number)
 *
 * A row has 0 if it is deleted. The result of a table's update is the state that it stores, so its
 * receipt has only the number of that row, counted from 1. An entry of version 1 has no such
 * number, and no 0 before a result. fields.ts encodes the fields, and receipts.ts explains receipts.
 */
import { FieldReader, FieldWriter } from "./fields.ts";
import { decodeRecord, type Row } from "./record.ts";

/** The version of entries in which each receipt has its result. */
const plainVersion = 1;
/** The version of entries with row numbers. The shard store uses the versions between the two. */
export const numberedVersion = 5;

/** The result of a call that changed a session. */
export interface Receipt {
  /** The id of the calling process. */
  readonly client: string;
  /** The call's number. */
  readonly sequence: number;
  /** The client will never retry a call with a lower number. */
  readonly acknowledged: number;
  /** The wall-clock time after which the result may be dropped. */
  readonly expires: number;
  /** The encoded result. */
  readonly result: Uint8Array;
  /** The key of the record whose state, as the same change writes it, is the result. */
  readonly stateOf?: string | undefined;
}

/** Row writes that take effect together. */
export interface Change {
  /** The primary's wall-clock time. */
  readonly time: number;
  /** The writes, in order. */
  readonly rows: readonly Row[];
  /** The result of the call that made the change, if it may be retried. */
  readonly receipt?: Receipt | undefined;
  /** The results of later calls that share the entry. */
  readonly moreReceipts?: readonly Receipt[] | undefined;
}

const writer = new FieldWriter();

/**
 * Encodes a change as a log entry. The bytes are valid only until the next call.
 * @param shortened the rows as the entry has them, if not whole. See {@linkcode decodeChange}.
 */
export function encodeChange(change: Change, shortened: readonly Row[] = change.rows): Uint8Array {
  const { time, rows, receipt, moreReceipts = [] } = change;
  const receipts = receipt === undefined ? [] : [receipt, ...moreReceipts];
  const hasNumbers = receipts.some((it) => it.stateOf !== undefined);
  writer.start().count(hasNumbers ? numberedVersion : plainVersion).number(time).count(rows.length);
  for (const { key, value, due } of shortened) {
    writer.string(key);
    if (value === undefined) writer.count(0);
    else writer.count(1).number(due).bytes(value);
  }
  const numbers = new Map<string | undefined, number>();
  if (hasNumbers) rows.forEach(({ key }, at) => numbers.set(key, at + 1));
  for (const { client, sequence, acknowledged, expires, result, stateOf } of receipts) {
    writer.string(client).number(sequence).number(acknowledged).number(expires);
    const rowNumber = numbers.get(stateOf) ?? 0;
    if (hasNumbers) writer.count(rowNumber);
    if (rowNumber === 0) writer.bytes(result);
  }
  return writer.finish();
}

/**
 * Decodes a log entry.
 * @param restore returns the whole form of a row that the entry may have shortened.
 * @throws {TypeError} if the entry is malformed or has another version.
 */
export function decodeChange(entry: Uint8Array, restore?: (row: Row) => Row): Change {
  const reader = new FieldReader(entry);
  const version = reader.count();
  checkChangeVersion(version);
  const time = reader.number();
  const rows: Row[] = [];
  for (let left = reader.count(); left > 0; left--) {
    const row = readRow(reader);
    rows.push(restore?.(row) ?? row);
  }
  const receipts: Receipt[] = [];
  const valueOfRow = (rowNumber: number) => rows[rowNumber - 1]?.value;
  while (!reader.isAtEnd) {
    receipts.push(readReceipt(reader, version === numberedVersion ? valueOfRow : undefined));
  }
  const receipt = receipts.shift();
  if (receipts.length === 0) return { time, rows, receipt };
  return { time, rows, receipt, moreReceipts: receipts };
}

/** Returns the keys of an entry's rows, and decodes nothing else. @throws as `decodeChange`. */
export function decodeKeys(entry: Uint8Array): string[] {
  const reader = new FieldReader(entry);
  checkChangeVersion(reader.count());
  reader.skipNumber(); // time
  const keys: string[] = [];
  for (let left = reader.count(); left > 0; left--) {
    keys.push(reader.string());
    skipValue(reader);
  }
  return keys;
}

/** @throws {TypeError} unless this release reads entries of that version. */
export function checkChangeVersion(version: number): void {
  if (version === plainVersion || version === numberedVersion) return;
  throw new TypeError(
    `a session log entry has version ${version}, but this release reads only up to ` +
      numberedVersion,
  );
}

function readRow(reader: FieldReader): Row {
  const key = reader.string();
  const exists = reader.count() !== 0;
  const due = exists ? reader.number() : 0;
  return { key, value: exists ? reader.bytes() : undefined, due };
}

/** Skips the part of a row that follows its key. */
export function skipValue(reader: FieldReader): void {
  const exists = reader.count() !== 0;
  if (!exists) return;
  reader.skipNumber(); // due
  reader.skipBytes();
}

/**
 * Reads the receipt at the reader's position.
 * @param valueOfRow returns the value of a row of the entry. Undefined if that has no row numbers.
 */
export function readReceipt(
  reader: FieldReader,
  valueOfRow: ((rowNumber: number) => Uint8Array | undefined) | undefined,
): Receipt {
  const client = reader.repeatedString();
  const sequence = reader.integer();
  const acknowledged = reader.integer();
  const expires = reader.number();
  const rowNumber = valueOfRow === undefined ? 0 : reader.count();
  if (rowNumber === 0) return { client, sequence, acknowledged, expires, result: reader.bytes() };
  const value = valueOfRow!(rowNumber);
  if (value === undefined) throw new TypeError("a receipt names a row that its log entry lacks");
  return { client, sequence, acknowledged, expires, result: decodeRecord(value).state };
}
