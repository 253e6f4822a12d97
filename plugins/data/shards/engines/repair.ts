/** Walks over an engine's rows in the repair after an accepted loss. */
import type { RepairSteps } from "../repair/damaged_rows.ts";
import type { Table } from "./table.ts";

/** Visits each key, and appends the writes of each visit as one change. */
export function* visitKeys(
  table: Table,
  keys: Iterable<string>,
  visit: (key: string) => void,
): RepairSteps {
  for (const key of keys) {
    visit(key);
    if (table.bufferedBytes > 0) table.flush(undefined);
    yield;
  }
}
