/**
 * Collects a backup's entries as bytes, and merges them into one change when they are needed.
 *
 * Nothing reads a backup's rows between checkpoints. Most entries are overwritten or acknowledged by a
 * later one within moments, so decoding each of them would mostly make garbage.
 */
import { checkChangeVersion, readReceipt, type Receipt, type Row } from "./change.ts";
import { FieldReader } from "./fields.ts";

/** The combined effect of several entries. */
export interface MergedChanges {
  /** The time of the last entry. */
  readonly time: number;
  /** The last write to each row. The values are views of one buffer. */
  readonly rows: readonly Row[];
  /** The results that their clients have not acknowledged, in order. */
  readonly receipts: readonly Receipt[];
}

const initialBytes = 2048;

/** A bounded buffer of log entries. It takes no memory while it is empty. */
export class ChangeBuffer {
  readonly #capacity: number;
  #bytes: Uint8Array | undefined;
  /** The offset in `#bytes` at which each entry ends. */
  #ends: number[] = [];

  /** Creates a buffer that grows up to so many bytes. */
  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** True if it holds no entry. */
  get isEmpty(): boolean {
    return this.#ends.length === 0;
  }

  /** The memory that it has allocated, in bytes. */
  get bytes(): number {
    return this.#bytes?.length ?? 0;
  }

  /** Copies an entry, or returns false if it does not fit. @throws {TypeError} for a newer format. */
  add(entry: Uint8Array): boolean {
    checkChangeVersion(entry[0]);
    const start = this.#ends.at(-1) ?? 0;
    const end = start + entry.length;
    if (end > this.#capacity) return false;
    if (end > this.bytes) {
      const grown = new Uint8Array(Math.min(this.#capacity, Math.max(initialBytes, 2 * end)));
      if (this.#bytes !== undefined) grown.set(this.#bytes);
      this.#bytes = grown;
    }
    this.#bytes!.set(entry, start);
    this.#ends.push(end);
    return true;
  }

  /** Removes all entries and returns their effect. @throws {TypeError} if one is malformed. */
  take(): MergedChanges {
    const reader = new FieldReader(this.#bytes ?? new Uint8Array());
    const ends = this.#ends;
    this.#bytes = undefined;
    this.#ends = [];
    // The first pass only notes where each row's last write and each receipt starts.
    const valueStarts = new Map<string, number>();
    const acknowledged = new Map<string, number>();
    const calls: { client: string; sequence: number; start: number }[] = [];
    let time = 0;
    for (let at = 0; at < ends.length; at++) {
      reader.seek(at === 0 ? 0 : ends[at - 1]);
      reader.count(); // The version, which `add` has checked.
      time = reader.number();
      for (let left = reader.count(); left > 0; left--) {
        const key = reader.string();
        valueStarts.set(key, reader.position);
        const hasValue = reader.count() !== 0;
        if (hasValue) {
          reader.skipNumber(); // due
          reader.skipBytes(); // value
        }
      }
      while (reader.position < ends[at]) {
        const start = reader.position;
        const client = reader.repeatedString();
        calls.push({ client, sequence: reader.integer(), start });
        acknowledged.set(client, Math.max(reader.integer(), acknowledged.get(client) ?? 0));
        reader.skipNumber(); // expires
        reader.skipBytes(); // result
      }
    }
    const rows: Row[] = [];
    valueStarts.forEach((start, key) => rows.push(viewRow(key, reader.seek(start))));
    return {
      time,
      rows,
      receipts: calls.filter((it) => it.sequence >= acknowledged.get(it.client)!)
        .map((it) => readReceipt(reader.seek(it.start))),
    };
  }
}

/** Reads the part of a row that follows its key. */
function viewRow(key: string, reader: FieldReader): Row {
  if (reader.count() === 0) return { key, value: undefined, due: 0 };
  const due = reader.number();
  return { key, value: reader.view(), due };
}
