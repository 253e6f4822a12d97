/** Finds the changes of one session. The folder's README explains their chains. */
import { lastChangeOf, recordRow } from "@mycnet/protocols/sessions";
import type { HistoryRow } from "./requests.ts";
import { endPosition, headRows, positionOf, previousOf, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

/**
 * Yields a session's changes, committed or not, the newest first.
 * @param below the position of one of them, to get only the earlier ones.
 */
export function* changesOf(
  history: ShardHistory,
  key: string,
  below: number = endPosition,
): Generator<HistoryRow> {
  let lowest = below;
  for (const head of headsOf(history, key, below)) {
    let row = history.changeAt(head);
    // A loss can bring back a record whose changes are in a deleted session's chain too.
    while (row !== undefined && row[0] < lowest) {
      yield row;
      lowest = row[0];
      row = history.changeAt(previousOf(row));
    }
  }
}

function* headsOf(history: ShardHistory, key: string, below: number): Generator<number> {
  const { term } = history;
  if (below === endPosition) yield lastChangeOf(term.peek(recordRow(key)));
  else {
    const row = history.changeAt(below);
    if (row !== undefined && viewChange(row).key === key) yield previousOf(row);
  }
  yield* term.scanBackward(headRows(key, below)).map(positionOf);
}
