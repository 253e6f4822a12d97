/**
 * Counts or changes many runs. Each round sends one page's request to every shard that is not done.
 *
 * The cursor of the whole operation joins those of the shards, each as `<shard>.<bound>.<after>`
 * with the last index position that was visited. The _bound_ is the latest number that the shard
 * had given out at the start. Later runs are skipped, so that the operation ends. A failover
 * repeats no page.
 */
import {
  type BulkRunOptions,
  CallError,
  option,
  type RunState,
  type SessionCallOptions,
} from "../../../../core/mod.ts";
import type { BulkCounts } from "../../../shared/http/bulk_routes.ts";
import { checkBulkOptions, countChanges, eachPage } from "../../../shared/shards/paging.ts";
import { type BulkAction, type BulkRequest, bulkStates } from "../requests/bulk_wire.ts";
import type { Connection } from "../requests/connection.ts";
import { wholeShardKeyOf } from "../state/shard_keys.ts";

/** The pause after a page of a busy shard, in ms. */
const busyMs = 250;

/** Matches the text of the cursors of all shards. */
export const bulkCursorPattern: RegExp = /^\d+\.\d+\.[0-9a-z]*(_\d+\.\d+\.[0-9a-z]*)*$/;
const shardCursorPattern = /^(?<shard>\d+)\.(?<bound>\d+)\.(?<after>\w*)$/;

/** How far the walk through one shard is. */
interface ShardCursor extends Pick<BulkRequest, "after" | "bound"> {
  readonly shard: number;
}

/** Applies an action to the selected runs, and returns how many it has changed. */
export async function changeRuns(
  connection: Connection,
  name: string,
  action: BulkAction,
  options: BulkRunOptions<RunState>,
): Promise<number> {
  checkBulkOptions(`${action}Many`, options, bulkStates[action], { version: option.count });
  const { state, version, since, until, signal, onProgress } = options;
  const selection = { action, state, version, since: since?.getTime(), until: until?.getTime() };
  const changePage = (after: string) =>
    changeNextRuns(connection, name, { ...selection, after }, { signal });
  return await countChanges(eachPage(changePage), onProgress, (skipped) => {
    if (action !== "retry") return;
    const fields = { workflow: name, skipped, remedy: "A child is retried through its parent." };
    connection.host.log.warn("A bulk retry has left runs alone", fields);
  });
}

/** Handles the next page of each shard. `after` is the previous `next`, or the empty string. */
export async function changeNextRuns(
  connection: Connection,
  name: string,
  request: Omit<BulkRequest, "bound">,
  options: SessionCallOptions,
): Promise<BulkCounts> {
  const shards = await connection.shardsOf(name, options);
  let cursors: ShardCursor[];
  if (request.after === "") {
    const bounds = await connection.bounds(name, options);
    cursors = bounds.map((bound, shard) => ({ shard, bound, after: "" }));
  } else {
    cursors = parseCursors(request.after, shards);
  }
  const pages = await Promise.all(cursors.map(({ shard, after, bound }) => {
    const id = wholeShardKeyOf(shard, shards);
    return connection.request({ name, id }, "bulk", { ...request, after, bound }, options);
  }));
  const unfinished = pages.flatMap(({ next }, at) =>
    next === undefined ? [] : [{ ...cursors[at], after: next }]
  );
  if (pages.some((it) => it.isBusy)) await connection.host.sleep(busyMs, connection.signal);
  return {
    matched: pages.reduce((sum, it) => sum + it.matched, 0),
    changed: pages.reduce((sum, it) => sum + it.changed, 0),
    next: unfinished.length === 0 ? undefined : formatCursors(unfinished),
    start: formatCursors(cursors),
  };
}

function formatCursors(cursors: readonly ShardCursor[]): string {
  return cursors.map(({ shard, bound, after }) => `${shard}.${bound}.${after}`).join("_");
}

function parseCursors(text: string, shards: number): ShardCursor[] {
  return text.split("_").map((part) => {
    const { shard, bound, after } = shardCursorPattern.exec(part)?.groups ?? {};
    const isValid = shard !== undefined && Number(shard) < shards;
    if (isValid) return { shard: Number(shard), bound: Number(bound), after };
    throw new CallError("invalid_argument", "after: must be the `next` of the previous answer");
  });
}
