/**
 * Marks the outbox messages that were broadcast to a client or an ephemeral node.
 *
 * A script that ends does not always say so, and its broadcasts would stay in the outbox for days.
 * So they are dropped once the client has had no link for a while. The same goes for a worker that
 * was replaced (ephemeral_nodes.ts). Messages that were addressed to the node stay. A mark
 * is a row of the table `meta`.
 */
import type { DeliveryStore } from "./store.ts";

/** How long broadcasts wait for a client without a link. It is less than the default `slowAfter`. */
export const clientAbsenceMs: number = 5 * 60_000;

/** The key of the mark of a row of `outbox`. */
const markKey = "'broadcast ' || node || ' ' || lane || ' ' || sequence";
const isMark = "key GLOB 'broadcast *'";

/** Marks the message that was last appended to a lane, in the same transaction. */
export function markBroadcast(store: DeliveryStore, node: string, lane: number): void {
  const key = `broadcast ${node} ${lane} ${store.next(node, lane) - 1}`;
  store.transaction((database) =>
    database.prepare("INSERT OR REPLACE INTO meta VALUES (?, 1)").run(key)
  );
}

/** Returns the first sequence number without a mark, starting at `from`, if a lane has one. */
export function firstUnmarked(
  store: DeliveryStore,
  node: string,
  lane: number,
  from: number,
): number | undefined {
  const [row] = store.read(
    `SELECT sequence FROM outbox WHERE node = ? AND lane = ? AND sequence >= ?
       AND NOT EXISTS (SELECT 1 FROM meta WHERE key = ${markKey}) ORDER BY sequence LIMIT 1`,
    ...[node, lane, from],
  );
  return row?.sequence as number | undefined;
}

/** Deletes the marks of messages that have left the outbox. */
export function sweepMarks(store: DeliveryStore): void {
  if (store.read(`SELECT 1 FROM meta WHERE ${isMark} LIMIT 1`).length === 0) return;
  store.transaction((database) =>
    database.exec(`DELETE FROM meta WHERE ${isMark} AND key NOT IN (SELECT ${markKey} FROM outbox)`)
  );
}
