/**
 * Records the nodes that have left for good, as rows of the table `meta`.
 *
 * A full node's entry among the spores outlives its leave, and the peer table is in memory. Without
 * this record, a restarted sender would store each guaranteed broadcast for such a node.
 */
import type { DeliveryStore } from "./store.ts";

/** The most departures that are recorded. The oldest is deleted first. */
const maxDepartures = 10_000;

/** True if the node is recorded as having left. */
export function isDeparted(store: DeliveryStore, node: string): boolean {
  return store.read("SELECT 1 FROM meta WHERE key = ?", keyOf(node)).length > 0;
}

/** Records that a node has left. */
export function addDeparture(store: DeliveryStore, node: string): void {
  store.transaction((database) => {
    database.prepare("INSERT OR REPLACE INTO meta VALUES (?, ?)").run(keyOf(node), store.clockMs);
    database.exec(`DELETE FROM meta WHERE key IN (SELECT key FROM meta WHERE key GLOB 'left *'
      ORDER BY value DESC LIMIT -1 OFFSET ${maxDepartures})`);
  });
}

/** Records that a node is back, if it had left. */
export function deleteDeparture(store: DeliveryStore, node: string): void {
  if (!isDeparted(store, node)) return;
  store.transaction((database) =>
    database.prepare("DELETE FROM meta WHERE key = ?").run(keyOf(node))
  );
}

function keyOf(node: string): string {
  return `left ${node}`;
}
