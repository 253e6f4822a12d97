/**
 * Finds the changes of one session.
 *
 * They form a linked list, called a chain: the session's record has the position of its last
 * change, and each change has that of the previous one. When the record is deleted or replaced by a
 * restore, a head row keeps the start of its chain. So a key may have several chains.
 */
import { lastChangeOf, recordRow } from "@mycnet/protocols/sessions";
import type { HistoryRow } from "./requests.ts";
import { endPosition, headRows, positionOf, previousOf, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

/**
 * Yields a session's changes, committed or not, the newest first.
 * @param below the position of one of its changes. Only earlier changes are then yielded.
 */
export function* changesOf(
  history: ShardHistory,
  key: string,
  below: number = endPosition,
): Generator<HistoryRow> {
  let lowest = below;
  for (const head of headsOf(history, key, below)) {
    let row = history.changeAt(head);
    while (row !== undefined) {
      const [position] = row;
      // After a loss of data, two chains may share changes. Each is yielded only once.
      if (position >= lowest) break;
      yield row;
      lowest = position;
      row = history.changeAt(previousOf(row));
    }
  }
}

/** Yields the position at which each of a session's chains starts, the newest chain first. */
function* headsOf(history: ShardHistory, key: string, below: number): Generator<number> {
  const { term } = history;
  if (below === endPosition) yield lastChangeOf(term.peek(recordRow(key)));
  else {
    const row = history.changeAt(below);
    if (row !== undefined && viewChange(row).key === key) yield previousOf(row);
  }
  yield* term.scanBackward(headRows(key, below)).map(positionOf);
}
