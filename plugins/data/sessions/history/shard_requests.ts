/** Answers the requests about a history on a shard's primary. */
import { z } from "zod";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import type { InputOf, ResultOf } from "../../../shared/backup/shard_requests.ts";
import { historyFormat, type HistoryRow } from "../../../shared/shards/history_requests.ts";
import type { ShardHandlers } from "../data/shard_handlers.ts";
import { untilCurrent } from "../data/shard_reads.ts";
import type { Primary } from "../host/hosted_shard.ts";
import { keyRows, positionOf, viewChange } from "./rows.ts";
import { shardFeed } from "./shard_feed.ts";
import { shardUndo } from "./shard_undo.ts";

const pageChanges = 256;
const pageBytes = 1024 * 1024;

/** The requests that need only the right to read sessions. */
export const historyReads: ShardHandlers<keyof typeof shardFeed | "history" | "historyStatus"> = {
  ...shardFeed,

  history: (primary, input, runQuery) =>
    runQuery(`histories of ${primary.type.name}`, async (step) => {
      await untilCurrent(primary);
      primary.history.checkKept();
      return await step(() => pageOfKey(primary, input));
    }),

  historyStatus: ({ history, consumers }) => ({
    retentionMs: history.settings.retentionMs,
    consumers: consumers.status(),
  }),
};

/** The other requests. */
export const historyWrites: ShardHandlers<
  keyof typeof shardUndo | "keepHistory" | "dropHistory" | "dropConsumer"
> = {
  ...shardUndo,

  keepHistory({ type, term, history }, { retentionMs }) {
    if (type.format() < historyFormat) {
      throw new MycnetError("unavailable", "that node has not learned the cluster's format yet");
    }
    history.keep(z.number().positive().parse(retentionMs));
    return term.answer(undefined);
  },

  dropHistory({ term, history, consumers }) {
    history.keep(0);
    for (const name of consumers.names) consumers.drop(name);
    return term.answer(undefined);
  },

  dropConsumer({ term, consumers }, { name }) {
    consumers.drop(name);
    return term.answer(undefined);
  },
};

function pageOfKey(
  { term, history }: Primary,
  { key, below, limit }: InputOf<"history">,
): ResultOf<"history"> {
  const changes: HistoryRow[] = [];
  let bytes = 0;
  for (const pointer of term.copy.scanBackward(keyRows(key, history.settings.expired, below))) {
    const isFull = changes.length >= limit || changes.length >= pageChanges || bytes >= pageBytes;
    if (isFull) return { changes, next: changes.at(-1)?.[0] };
    const row = history.changeAt(positionOf(pointer));
    if (row === undefined) continue;
    changes.push(row);
    bytes += row[1].length;
    if (viewChange(row).erases) break;
  }
  return { changes };
}
