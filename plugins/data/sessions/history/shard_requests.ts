/**
 * The handlers of the requests about a history, on a shard's primary. requests.ts describes each
 * request. Those of the change feed are in shard_feed.ts, and those of undo in shard_undo.ts.
 */
import { recordRow } from "@mycnet/protocols/sessions";
import { z } from "zod";
import { untilCurrent } from "../../shards/primary/primary.ts";
import type { RequestAnswer, RequestInput } from "../../shards/requests/type_shards.ts";
import { changesOf } from "./chains.ts";
import type { HistoryHandlers, HistoryPrimary } from "./history_primary.ts";
import type { HistoryRequests, HistoryRow } from "./requests.ts";
import {
  changeRows,
  changeRowsUpTo,
  decodeChange,
  nextDeletedKey,
  positionOf,
  positionsPerMs,
  viewChange,
} from "./rows.ts";
import { shardFeed, shardFeedRepairs } from "./shard_feed.ts";
import { shardUndo } from "./shard_undo.ts";

const pageChanges = 256;
const pageBytes = 1024 * 1024;

/** The requests that need only the right to read sessions. */
export const historyReads: HistoryHandlers<
  keyof typeof shardFeed | "history" | "deletedKeys" | "historyStatus"
> = {
  ...shardFeed,

  history: (primary, input, { runQuery }) =>
    runQuery(`histories of ${primary.type.name}`, async (step) => {
      await untilCurrent(primary);
      primary.history.checkKept();
      return await step(() => pageOfKey(primary, input));
    }),

  deletedKeys: (primary, input, { runQuery }) =>
    runQuery(`searches of the history of ${primary.type.name}`, async (step) => {
      await untilCurrent(primary);
      return await step(() => deletedKeys(primary, input));
    }),

  historyStatus: ({ term, history, consumers }) => ({
    retentionMs: history.settings.retentionMs,
    bytes: history.exists ? term.copy.estimateBytes(changeRows(history.start)) : 0,
    consumers: consumers.status(),
  }),
};

/** The requests that change sessions, the history or its consumers. */
export const historyWrites: HistoryHandlers<
  | keyof typeof shardUndo
  | keyof typeof shardFeedRepairs
  | "keepHistory"
  | "trimHistory"
  | "dropHistory"
  | "dropConsumer"
> = {
  ...shardUndo,
  ...shardFeedRepairs,

  keepHistory({ term, history }, { retentionMs }) {
    history.keep(z.number().positive().parse(retentionMs));
    return term.answer(undefined);
  },

  async trimHistory(primary, { before, dryRun }) {
    const { term, history, consumers } = primary;
    history.checkKept();
    // A position is at least its change's time, in `positionsPerMs`.
    const limit = Math.floor(z.number().parse(before)) * positionsPerMs;
    const range = changeRowsUpTo(history.start, Math.max(history.start, limit));
    const [last] = term.copy.scanBackward(range);
    if (last === undefined) return { bytes: 0, consumers: [] };
    const position = positionOf(last);
    const trim = { bytes: term.copy.estimateBytes(range), consumers: consumers.behind(position) };
    if (dryRun) return trim;
    history.dropUpTo(position);
    return await term.answer(trim);
  },

  dropHistory({ term, history, consumers }) {
    // A retention of 0 ends the history.
    history.keep(0);
    for (const name of consumers.names) consumers.drop(name);
    return term.answer(undefined);
  },

  dropConsumer({ term, consumers }, { name }) {
    consumers.drop(name);
    return term.answer(undefined);
  },
};

/** Returns the next deleted sessions that the history still has, each with its last state. */
function deletedKeys(
  { term, history }: HistoryPrimary,
  { prefix, after }: RequestInput<HistoryRequests["deletedKeys"]>,
): RequestAnswer<HistoryRequests["deletedKeys"]> {
  const sessions: RequestAnswer<HistoryRequests["deletedKeys"]>["sessions"] = [];
  let next = after;
  let bytes = 0;
  for (let count = 0; count < pageChanges && bytes < pageBytes; count++) {
    const key = nextDeletedKey((range) => term.copy.scan(range), prefix, next);
    if (key === undefined) return { sessions };
    next = key;
    const [row]: Iterable<HistoryRow | undefined> = changesOf(history, key);
    if (row === undefined) continue;
    const [, value] = row;
    bytes += value.length;
    const existsAgain = term.peek(recordRow(key)) !== undefined;
    if (existsAgain) continue;
    const change = decodeChange(row);
    // An erasure has neither state. A restore removes a session without recording a deletion.
    const lastState = change.after ?? change.before;
    if (lastState !== undefined) sessions.push({ key, ...lastState });
  }
  return { sessions, next };
}

/** Returns a page of a session's committed changes, the newest first. */
function pageOfKey(
  { history }: HistoryPrimary,
  { key, below, limit }: RequestInput<HistoryRequests["history"]>,
): RequestAnswer<HistoryRequests["history"]> {
  const changes: HistoryRow[] = [];
  let bytes = 0;
  let lastPosition: number | undefined;
  for (const row of changesOf(history, key, below)) {
    const [position, value] = row;
    if (position > history.committed) continue;
    const isFull = changes.length >= limit || changes.length >= pageChanges || bytes >= pageBytes;
    if (isFull) return { changes, next: lastPosition };
    changes.push(row);
    lastPosition = position;
    bytes += value.length;
    // The earlier changes are erased, even if their rows are not deleted yet.
    if (viewChange(row).erases) break;
  }
  return { changes };
}
