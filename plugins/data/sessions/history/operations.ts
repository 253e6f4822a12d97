/** The operations on a history that both programs and the admin endpoint use. */
import { type Host, keyProblem, MycnetError } from "../../../../core/mod.ts";
import { cursorInLayout, cursorOfLayout } from "../../../shared/shards/layout.ts";
import { addUndoCounts, noUndoCounts, type UndoStep } from "../../../shared/views/undo_views.ts";
import type { HistoryShards } from "./requests.ts";

/** A step starts no page after this time, in ms. */
const stepMs = 3000;
const cursorPattern = /^(?<id>[\w-]{1,64})\/(?<shardText>\d{1,4})\/(?<positionText>\d{1,16})$/;

/** Returns the shard of a key. @throws `invalid_argument` for an invalid key. */
export function shardOfValidKey(shards: HistoryShards, key: string): number {
  const problem = keyProblem(key);
  if (problem !== undefined) throw new MycnetError("invalid_argument", `key: ${problem}`);
  return shards.shardOf(key);
}

/**
 * Undoes the changes with the id `target` for a few seconds, shard by shard. The cursor `after` is
 * `<id of the undo>/<shard>/<position>`. It is the only state, so any node can continue.
 */
export async function undoSome(
  host: Host,
  shards: HistoryShards,
  request: { target: string; after: string; dryRun: boolean },
): Promise<UndoStep> {
  const start = cursorOfLayout(shards.layout, request.after);
  if (start === undefined) {
    throw new MycnetError("conflict", `"${shards.type}" was resharded during the undo`, {
      remedy: "That has dropped its history, so the remaining changes cannot be undone.",
    });
  }
  const cursor = cursorPattern.exec(start || `${host.id()}/0/0`);
  const { id, shardText, positionText } = cursor?.groups ?? {};
  if (id === undefined || Number(shardText) >= shards.all.length) {
    throw new MycnetError("invalid_argument", "after: expected the `next` of an earlier answer");
  }
  let shard = Number(shardText);
  let after = Number(positionText);
  let counts = noUndoCounts;
  const untilMs = host.now() + stepMs;
  while (shard < shards.all.length && host.now() < untilMs) {
    const page = await shards.ask(shard, "undo", { ...request, id, after });
    counts = addUndoCounts(counts, page);
    after = page.next ?? 0;
    if (page.next === undefined) shard++;
  }
  const next = cursorInLayout(shards.layout, `${id}/${shard}/${after}`);
  return { id, ...counts, next: shard < shards.all.length ? next : undefined };
}
