/**
 * Collects a backup's entries as bytes, and merges them into one change when they are needed.
 *
 * Nothing reads a backup's rows between checkpoints. Most entries are overwritten or acknowledged by a
 * later one within moments, so decoding each of them would mostly make garbage.
 */
import {
  checkChangeVersion,
  numberedVersion,
  readReceipt,
  type Receipt,
  skipValue,
} from "./change.ts";
import { FieldReader } from "./fields.ts";
import type { Row } from "./record.ts";

/** The combined effect of several entries. */
export interface MergedChanges {
  /** The time of the last entry. */
  readonly time: number;
  /** The last write to each row. The values are views of one buffer. */
  readonly rows: readonly Row[];
  /** The results that their clients have not acknowledged, in order. */
  readonly receipts: readonly Receipt[];
}

/** A receipt that is not decoded yet, and the offset at which it starts. */
interface ReceiptPlace extends Pick<Receipt, "client" | "sequence"> {
  readonly start: number;
  /** The offsets that follow the keys of its entry's rows, if that entry has row numbers. */
  readonly rowStarts: readonly number[] | undefined;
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
    // Only the offsets are noted at first, so that nothing is decoded that a later entry replaces.
    const lastWrites = new Map<string, number>();
    const places: ReceiptPlace[] = [];
    const acknowledged = new Map<string, number>();
    let time = 0;
    for (let at = 0; at < ends.length; at++) {
      reader.seek(at === 0 ? 0 : ends[at - 1]);
      const hasNumbers = reader.count() === numberedVersion;
      time = reader.number();
      const rowStarts: number[] | undefined = hasNumbers ? [] : undefined;
      for (let rowsLeft = reader.count(); rowsLeft > 0; rowsLeft--) {
        lastWrites.set(reader.string(), reader.position);
        rowStarts?.push(reader.position);
        skipValue(reader);
      }
      while (reader.position < ends[at]) places.push(scanReceipt(reader, rowStarts, acknowledged));
    }
    const rows: Row[] = [];
    lastWrites.forEach((start, key) => rows.push(viewRow(key, reader.seek(start))));
    const unacknowledged = places.filter((it) => it.sequence >= acknowledged.get(it.client)!);
    return { time, rows, receipts: unacknowledged.map((it) => receiptAt(reader, it)) };
  }
}

/** Skips a receipt, and raises the sequence below which its client has acknowledged all results. */
function scanReceipt(
  reader: FieldReader,
  rowStarts: readonly number[] | undefined,
  acknowledged: Map<string, number>,
): ReceiptPlace {
  const start = reader.position;
  const client = reader.repeatedString();
  const sequence = reader.integer();
  acknowledged.set(client, Math.max(reader.integer(), acknowledged.get(client) ?? 0));
  reader.skipNumber(); // expires
  const hasResult = rowStarts === undefined || reader.count() === 0;
  if (hasResult) reader.skipBytes();
  return { client, sequence, start, rowStarts };
}

function receiptAt(reader: FieldReader, { start, rowStarts }: ReceiptPlace): Receipt {
  const valueOfRow = rowStarts && ((rowNumber: number): Uint8Array | undefined => {
    const rowStart = rowStarts[rowNumber - 1];
    return rowStart === undefined ? undefined : viewRow("", reader.seek(rowStart)).value;
  });
  return readReceipt(reader.seek(start), valueOfRow);
}

/** Reads the part of a row that follows its key. */
function viewRow(key: string, reader: FieldReader): Row {
  if (reader.count() === 0) return { key, value: undefined, due: 0 };
  const due = reader.number();
  return { key, value: reader.view(), due };
}
