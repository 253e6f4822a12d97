/**
 * The entries of a shard's log. A shard is a table of rows, and an entry replaces some of them, so
 * applying an entry again is harmless and needs no knowledge of the session type.
 *
 *     entry   = version time count row* receipt*
 *     row     = key (0 | 1 due value)
 *     receipt = client sequence acknowledged expires result
 *
 * A row has 0 if it is deleted. fields.ts encodes the fields, and receipts.ts explains receipts.
 */
import { FieldReader, FieldWriter } from "./fields.ts";

/** The version of the entry format. */
export const changeVersion = 1;

/** A write to one row. */
export interface Row {
  /** The row's key within its shard. */
  readonly key: string;
  /** The new value, or undefined to delete the row. */
  readonly value: Uint8Array | undefined;
  /** The wall-clock time at which the primary has to look at the row again, or 0 for never. */
  readonly due: number;
}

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

/** Encodes a change as a log entry. The bytes are valid only until the next call. */
export function encodeChange({ time, rows, receipt, moreReceipts }: Change): Uint8Array {
  writer.start().count(changeVersion).number(time).count(rows.length);
  for (const { key, value, due } of rows) {
    writer.string(key);
    if (value === undefined) writer.count(0);
    else writer.count(1).number(due).bytes(value);
  }
  if (receipt !== undefined) writeReceipt(receipt);
  moreReceipts?.forEach(writeReceipt);
  return writer.finish();
}

function writeReceipt({ client, sequence, acknowledged, expires, result }: Receipt): void {
  writer.string(client).number(sequence).number(acknowledged).number(expires).bytes(result);
}

/** Decodes a log entry. @throws {TypeError} if it is malformed or has another version. */
export function decodeChange(entry: Uint8Array): Change {
  const reader = new FieldReader(entry);
  checkChangeVersion(reader.count());
  const time = reader.number();
  const rows: Row[] = [];
  for (let left = reader.count(); left > 0; left--) rows.push(readRow(reader));
  if (reader.isAtEnd) return { time, rows, receipt: undefined };
  const receipt = readReceipt(reader);
  if (reader.isAtEnd) return { time, rows, receipt };
  const moreReceipts: Receipt[] = [];
  while (!reader.isAtEnd) moreReceipts.push(readReceipt(reader));
  return { time, rows, receipt, moreReceipts };
}

/** @throws {TypeError} unless this release reads entries of that version. */
export function checkChangeVersion(version: number): void {
  if (version === changeVersion) return;
  throw new TypeError(
    `a session log entry has version ${version}, but this release reads only ${changeVersion}`,
  );
}

function readRow(reader: FieldReader): Row {
  const key = reader.string();
  const exists = reader.count() !== 0;
  const due = exists ? reader.number() : 0;
  return { key, value: exists ? reader.bytes() : undefined, due };
}

/** Reads the receipt at the reader's position. */
export function readReceipt(reader: FieldReader): Receipt {
  return {
    client: reader.repeatedString(),
    sequence: reader.integer(),
    acknowledged: reader.integer(),
    expires: reader.number(),
    result: reader.bytes(),
  };
}
