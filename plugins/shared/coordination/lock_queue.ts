/** One watch of a lock's queue for all waiters of a node. A hand-over wakes only the next holder. */
import {
  type Coordination,
  orAborted,
  type TableChanges,
  type TableEntry,
  withoutCallContext,
} from "../../../core/mod.ts";

interface Waiter extends PromiseWithResolvers<TableEntry | undefined> {
  /** The revision at which its record was written. The watch may not have reached it yet. */
  readonly revision: number;
  readonly onSuccession: OnSuccession | undefined;
}

/** Receives the record of the previous holder. */
type OnSuccession = (previous: TableEntry) => void;

/** By engine and table. A queue exists only while it has waiters. */
const queues = new WeakMap<Coordination, Map<string, LockQueue>>();

/** Whether this node is already waiting for the lock. */
export function hasWaiters(engine: Coordination, table: string): boolean {
  return queues.get(engine)?.has(table) ?? false;
}

/**
 * Waits until a record that was written at `revision` is the oldest of its table.
 * @returns the record, or undefined if it may be gone and has to be written again.
 * @throws the signal's reason, or the error that ended the watch.
 */
export function waitForTurn(
  engine: Coordination,
  { table, key, revision }: Pick<TableEntry, "table" | "key" | "revision">,
  signal: AbortSignal,
  onSuccession?: OnSuccession,
): Promise<TableEntry | undefined> {
  const byTable = queues.get(engine) ?? new Map<string, LockQueue>();
  queues.set(engine, byTable);
  const queue = byTable.get(table) ?? new LockQueue(engine, table, () => byTable.delete(table));
  byTable.set(table, queue);
  return queue.wait(key, { revision, onSuccession }, signal);
}

class LockQueue {
  readonly #closed = new AbortController();
  readonly #onClose: () => void;
  readonly #waiters = new Map<string, Waiter>();
  /** The records of all nodes, oldest first. */
  readonly #entries = new Map<string, TableEntry>();
  /** The revision of `#entries`; undefined until the table has been read. */
  #revision: number | undefined;

  constructor(engine: Coordination, table: string, onClose: () => void) {
    this.#onClose = onClose;
    void withoutCallContext(() => this.#follow(engine, table));
  }

  async wait(
    key: string,
    request: Pick<Waiter, "revision" | "onSuccession">,
    signal: AbortSignal,
  ): Promise<TableEntry | undefined> {
    const waiter: Waiter = { ...request, ...Promise.withResolvers<TableEntry | undefined>() };
    this.#waiters.set(key, waiter);
    this.#wakeIfGone(key);
    this.#wakeFirst();
    try {
      return await orAborted(waiter.promise, signal);
    } finally {
      this.#waiters.delete(key);
      if (this.#waiters.size === 0) this.#close();
    }
  }

  async #follow(engine: Coordination, table: string): Promise<void> {
    await undefined; // Lets the first waiter register, in case the watch throws at once.
    try {
      for await (const news of engine.watch(table, this.#closed.signal)) this.#apply(news);
      for (const waiter of this.#waiters.values()) waiter.resolve(undefined);
    } catch (error) {
      for (const waiter of this.#waiters.values()) waiter.reject(error);
    } finally {
      this.#close();
    }
  }

  #apply({ kind, revision, entries }: TableChanges): void {
    const isReread = kind === "view" && this.#revision !== undefined;
    const [previous] = this.#entries.values();
    this.#revision = revision;
    if (kind === "view") this.#entries.clear();
    for (const entry of entries) {
      if (entry.value === undefined) this.#entries.delete(entry.key);
      else this.#entries.set(entry.key, entry);
    }
    const keys = kind === "view" ? this.#waiters.keys() : entries.map(({ key }) => key);
    for (const key of keys) this.#wakeIfGone(key, isReread);
    this.#wakeFirst(previous);
  }

  /** @param isReread ignores revisions, which go back when etcd is restored from a snapshot. */
  #wakeIfGone(key: string, isReread = false): void {
    const waiter = this.#waiters.get(key);
    if (waiter === undefined || (this.#entries.get(key)?.revision ?? 0) >= waiter.revision) return;
    if (isReread || (this.#revision ?? 0) >= waiter.revision) waiter.resolve(undefined);
  }

  #wakeFirst(previous?: TableEntry): void {
    const [first] = this.#entries.values();
    if (first === undefined) return;
    const waiter = this.#waiters.get(first.key);
    // An older revision of the record belongs to a lease that the waiter has lost.
    if (waiter === undefined || first.revision < waiter.revision) return;
    waiter.resolve(first);
    if (previous !== undefined && previous.key !== first.key) waiter.onSuccession?.(previous);
  }

  #close(): void {
    if (this.#closed.signal.aborted) return;
    this.#onClose();
    this.#closed.abort();
  }
}
