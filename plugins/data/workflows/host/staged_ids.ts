/**
 * Finds the runs to which a prepared transaction sends starts or signals. The transaction has
 * staged those messages in a row, and a request about such a run waits for its outcome
 * (deliveries.ts).
 */
import { decode } from "@mycnet/protocols/codec";
import { type PreparedRow, stagedStateOf } from "../../shards/engines/committed_work.ts";
import type { RunBatch } from "../../shared/run_messages.ts";

const idsByRow = new WeakMap<PreparedRow, ReadonlySet<string>>();

/** True if a row has a transaction's messages. */
export function hasMessages({ key }: Pick<PreparedRow, "key">): boolean {
  return key.includes("/staged/");
}

/** True if a row has a message to a run. */
export function mentionsRun(row: PreparedRow, id: string): boolean {
  return hasMessages(row) && idsByRow.getOrInsertComputed(row, idsOf).has(id);
}

function idsOf(row: PreparedRow): ReadonlySet<string> {
  const { messages } = decode(stagedStateOf(row)) as RunBatch;
  return new Set(messages.map((it) => it.id));
}
