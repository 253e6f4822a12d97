/**
 * Records which full nodes and workers exist and which have left, as rows of the table `meta`.
 *
 * The peer table and gossip are in memory, and they forget a node that stays down. The spores keep a
 * full node after its leave, and let a worker expire. Without these records, a guaranteed broadcast
 * would skip a worker that is down, and be stored for a full node that has left.
 *
 * An ephemeral node has a kind of row of its own, because broadcasts wait only minutes for it.
 */
import type { DeliveryStore } from "./store.ts";

/** A row's key is one of these, a space and the node's id. Its value is the time of the write. */
type Presence = "seen" | "ephemeral" | "left";

/** The most rows of each kind. The oldest is deleted first. */
const maxRows = 10_000;
/** How old a sighting may be before another one is written, in ms. */
const renewMs = 3_600_000;

/** The records in one database. */
export class ServerRecords {
  readonly #store: DeliveryStore;
  /** A copy of the `seen` rows, since each broadcast needs them all. */
  readonly #seenAtMs: Map<string, number>;
  /** A copy of the `ephemeral` rows. */
  readonly #ephemeralAtMs: Map<string, number>;

  constructor(store: DeliveryStore) {
    this.#store = store;
    this.#seenAtMs = this.#read("seen");
    this.#ephemeralAtMs = this.#read("ephemeral");
  }

  /** The nodes that were seen, and have not left or been forgotten since. */
  get seen(): Iterable<string> {
    return this.#seenAtMs.keys();
  }

  /** The ephemeral nodes that were seen, and have not left or been forgotten since. */
  get ephemeral(): Iterable<string> {
    return this.#ephemeralAtMs.keys();
  }

  hasLeft(node: string): boolean {
    return this.#store.read("SELECT 1 FROM meta WHERE key = ?", `left ${node}`).length > 0;
  }

  /** Records that a node is a member. */
  addSighting(node: string): void {
    const { clockMs } = this.#store;
    const seenAtMs = this.#seenAtMs.get(node);
    if (seenAtMs === undefined && this.#seenAtMs.size >= maxRows) return;
    if (seenAtMs !== undefined && clockMs - seenAtMs < renewMs) return;
    if (this.#ephemeralAtMs.delete(node)) this.#delete("ephemeral", node);
    this.#write("seen", node);
    this.#seenAtMs.set(node, clockMs);
  }

  /** Records that an ephemeral node is a member. */
  addEphemeral(node: string): void {
    if (this.#ephemeralAtMs.has(node) || this.#ephemeralAtMs.size >= maxRows) return;
    this.forget(node);
    this.#write("ephemeral", node);
    this.#ephemeralAtMs.set(node, this.#store.clockMs);
  }

  /** Records that a node which was seen is still a member. */
  renewSighting(node: string): void {
    if (this.#seenAtMs.has(node)) this.addSighting(node);
  }

  /** Records that a node which had left is back. */
  addReturn(node: string): void {
    if (this.hasLeft(node)) this.#delete("left", node);
  }

  /** Records that a node has left for good. */
  addDeparture(node: string): void {
    this.forget(node);
    this.#write("left", node);
    this.#store.transaction((database) =>
      database.exec(`DELETE FROM meta WHERE key IN (SELECT key FROM meta WHERE key GLOB 'left *'
        ORDER BY value DESC LIMIT -1 OFFSET ${maxRows})`)
    );
  }

  /** Deletes a node's sighting. */
  forget(node: string): void {
    if (this.#seenAtMs.delete(node)) this.#delete("seen", node);
    if (this.#ephemeralAtMs.delete(node)) this.#delete("ephemeral", node);
  }

  /** Forgets the nodes that were last seen longer ago than `maxAgeMs`. */
  expire(maxAgeMs: number): void {
    for (const [node, seenAtMs] of [...this.#seenAtMs, ...this.#ephemeralAtMs]) {
      if (this.#store.clockMs - seenAtMs > maxAgeMs + renewMs) this.forget(node);
    }
  }

  #read(presence: Presence): Map<string, number> {
    const rows = this.#store.read("SELECT key, value FROM meta WHERE key GLOB ?", `${presence} *`);
    return new Map(
      rows.map(({ key, value }) => [(key as string).slice(presence.length + 1), value as number]),
    );
  }

  #write(presence: Presence, node: string): void {
    const sql = "INSERT OR REPLACE INTO meta VALUES (?, ?)";
    const { clockMs } = this.#store;
    this.#store.transaction((database) =>
      database.prepare(sql).run(`${presence} ${node}`, clockMs)
    );
  }

  #delete(presence: Presence, node: string): void {
    const sql = "DELETE FROM meta WHERE key = ?";
    this.#store.transaction((database) => database.prepare(sql).run(`${presence} ${node}`));
  }
}
