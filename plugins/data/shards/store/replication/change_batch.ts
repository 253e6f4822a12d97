/**
 * The changes that a primary makes between two flushes of its log. They become one entry.
 *
 * A large row is replicated as its difference from a _base_, the value that the backups have. That
 * is the value before the batch's first write of the row, so the batch remembers it then.
 */
import type { Change, ReadRow, Receipt, Row } from "@mycnet/protocols/sessions";
import { copyOf } from "../../../../../core/mod.ts";
import { encodeWithDifferences, isLargeRecord } from "./differences.ts";

/** An appended change. */
export interface PendingChange extends Change {
  /** Called when the change is committed, unless the term ends first. */
  readonly onCommit?: (() => void) | undefined;
}

/** Collects changes, of which only the last write to each row is replicated. */
export class ChangeBatch {
  readonly changes: PendingChange[] = [];
  /** The values that large rows had before this batch, from which differences are computed. */
  #bases: Map<string, Uint8Array | undefined> | undefined;

  /** @param read returns the rows as they were before this change. */
  add(change: PendingChange, read: ReadRow): void {
    for (const row of change.rows) {
      if (!isLargeRecord(row)) continue;
      const isFirst = !this.changes.some(({ rows }) => rows.some((it) => it.key === row.key));
      if (!isFirst) continue;
      this.#bases ??= new Map();
      this.#bases.set(row.key, read(row.key));
    }
    this.changes.push(change);
  }

  /** Returns the log entry. */
  encode(): Uint8Array {
    const { changes } = this;
    const merged = changes.length === 1 ? changes[0] : merge(changes);
    return copyOf(encodeWithDifferences(merged, (key) => this.#bases?.get(key)));
  }
}

/**
 * Returns an upper bound of the bytes that a change adds to an entry. A character may take three.
 */
export function entryBytesOf({ rows, receipt }: Change): number {
  let bytes = receipt === undefined ? 16 : 48 + 3 * receipt.client.length + receipt.result.length;
  for (const { key, value } of rows) bytes += 16 + 3 * key.length + (value?.length ?? 0);
  return bytes;
}

function merge(changes: readonly Change[]): Change {
  const rows = new Map<string, Row>();
  const receipts: Receipt[] = [];
  for (const change of changes) {
    for (const row of change.rows) rows.set(row.key, row);
  }
  for (const { receipt, rows: own } of changes) {
    if (receipt === undefined) continue;
    // A later change may have replaced the state that is this one's result.
    const isReplaced = receipt.stateOf !== undefined && !own.includes(rows.get(receipt.stateOf)!);
    receipts.push(isReplaced ? { ...receipt, stateOf: undefined } : receipt);
  }
  // A batch is empty if the base of its only change could not be read.
  const time = changes.at(-1)?.time ?? 0;
  const receipt = receipts.shift();
  return { time, rows: [...rows.values()], receipt, moreReceipts: receipts };
}
