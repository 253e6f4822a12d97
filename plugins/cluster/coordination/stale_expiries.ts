/**
 * Removes the expiry records of keys that were deleted or made permanent, by watching their stores.
 *
 * The writer could remove them, but every write would then need twice the items of a transaction.
 */
import {
  type Coordination,
  forEachConcurrently,
  type Host,
  type TableComparison,
  type Timer,
} from "../../../core/mod.ts";
import { expiryKey, expiryTable } from "../../shared/coordination/expiry_records.ts";

/** The most stores that are watched at once. Further ones take turns. */
const maxWatched = 32;
/** The length of a turn, in ms. A failed watch or removal is also repeated after this time. */
const turnMs = 60_000;
/** Records in one transaction. Each takes two of the 128 comparisons that etcd allows. */
const batchSize = 64;
/** Transactions in flight for one store. */
const concurrency = 8;

/** The revisions of a store's expiry records, by the store's key. */
type Records = Map<string, number>;

/** Chooses the stores to watch. */
export class StaleExpiries implements Disposable {
  readonly #engine: Coordination;
  /** By table, in the order of their turns. */
  readonly #stores = new Map<string, Records>();
  readonly #watches = new Map<string, StoreWatch>();
  readonly #turns: Timer;

  constructor(host: Host, engine: Coordination) {
    this.#engine = engine;
    this.#turns = host.every(turnMs, () => this.#nextTurn());
  }

  /** Notes a key's expiry record. */
  add(table: string, key: string, revision: number): void {
    const records = this.#stores.get(table) ?? new Map();
    this.#stores.set(table, records.set(key, revision));
    this.#watchIfRoom(table, records);
    this.#watches.get(table)?.check(key);
  }

  /** Notes that a key's expiry record is gone. */
  delete(table: string, key: string): void {
    this.#stores.get(table)?.delete(key);
  }

  [Symbol.dispose](): void {
    this.#turns[Symbol.dispose]();
    for (const watch of this.#watches.values()) watch.close();
  }

  #watchIfRoom(table: string, records: Records): void {
    if (this.#watches.has(table) || this.#watches.size >= maxWatched) return;
    this.#watches.set(table, new StoreWatch(this.#engine, table, records));
  }

  #nextTurn(): void {
    const othersWait = this.#stores.size > maxWatched;
    for (const [table, watch] of this.#watches) {
      const records = this.#stores.get(table)!;
      if (watch.isOpen && records.size > 0 && !othersWait) continue;
      watch.close();
      this.#watches.delete(table);
      this.#stores.delete(table);
      this.#stores.set(table, records);
    }
    for (const [table, records] of this.#stores) {
      if (records.size === 0) this.#stores.delete(table);
      else this.#watchIfRoom(table, records);
    }
  }
}

/** Follows one store, and removes each record whose key has changed since. A failure closes it. */
class StoreWatch {
  readonly #engine: Coordination;
  readonly #table: string;
  readonly #records: Records;
  readonly #closed = new AbortController();
  /** The revisions of the store's keys, as of `#revision`. */
  readonly #keys = new Map<string, number>();
  readonly #stale = new Set<string>();
  #revision = 0;
  #isRemoving = false;

  constructor(engine: Coordination, table: string, records: Records) {
    this.#engine = engine;
    this.#table = table;
    this.#records = records;
    this.#follow().catch(() => this.close());
  }

  get isOpen(): boolean {
    return !this.#closed.signal.aborted;
  }

  /** Removes a key's record soon, if it is stale. */
  check(key: string): void {
    if (!this.isOpen || !this.#isStale(key)) return;
    this.#stale.add(key);
    if (!this.#isRemoving) this.#removeStale().catch(() => this.close());
  }

  close(): void {
    this.#closed.abort();
  }

  /** A record can arrive before the write that made it, because another watch carries it. */
  #isStale(key: string): boolean {
    const revision = this.#records.get(key) ?? Infinity;
    return revision <= this.#revision && revision !== this.#keys.get(key);
  }

  async #follow(): Promise<void> {
    const changes = this.#engine.watch(this.#table, this.#closed.signal);
    for await (const { kind, revision, entries } of changes) {
      if (kind === "view") this.#keys.clear();
      for (const entry of entries) {
        if (entry.value === undefined) this.#keys.delete(entry.key);
        else this.#keys.set(entry.key, entry.revision);
      }
      this.#revision = revision;
      const changed = kind === "view" ? this.#records.keys() : entries.map((it) => it.key);
      for (const key of changed) this.check(key);
    }
  }

  async #removeStale(): Promise<void> {
    this.#isRemoving = true;
    while (this.#stale.size > 0) {
      const batches = Map.groupBy(this.#stale, (_, at) => Math.floor(at / batchSize));
      this.#stale.clear();
      await forEachConcurrently(batches.values(), concurrency, (keys) => this.#remove(keys));
    }
    this.#isRemoving = false;
  }

  async #remove(candidates: readonly string[]): Promise<void> {
    const keys = candidates.filter((it) => this.#isStale(it));
    if (keys.length === 0) return;
    const table = this.#table;
    const removals = keys.map((key) => ({ table: expiryTable, key: expiryKey(table, key) }));
    const unchanged: TableComparison[] = keys.flatMap((key, at) => [
      { ...removals[at], revision: this.#records.get(key)! },
      { table, key, revision: this.#keys.get(key) ?? 0 },
    ]);
    const { signal } = this.#closed;
    const { held } = await this.#engine.commit({ if: unchanged, then: removals }, { signal });
    if (held || keys.length === 1) return;
    // Some key was written meanwhile. The watch will report that one again.
    const half = Math.floor(keys.length / 2);
    await this.#remove(keys.slice(0, half));
    await this.#remove(keys.slice(half));
  }
}
