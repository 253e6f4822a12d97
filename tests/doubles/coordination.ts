/**
 * An in-memory coordination group for tests, on a manual clock. A partitioned node learns of it as
 * a real one does: its lease expires.
 */
import {
  CoordinationState,
  inRange,
  type TableChange,
  type TableQuery,
  type TableRange,
  type Transaction,
  transactionFault,
} from "@mycnet/protocols/coordination";
import type {
  Coordination,
  CoordinationOptions,
  TableChanges,
} from "../../core/contracts/coordination.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import type { FakeHost } from "./kernel.ts";
import { BoundedQueue } from "../../core/kit/bounded_queue.ts";
import { LocalLease } from "../../plugins/cluster/coordination/lease.ts";

/** A session's time to live, in ms. */
export const ttlMs = 10_000;

interface Watcher {
  readonly table: string;
  readonly range: TableRange;
  readonly queue: BoundedQueue<TableChanges>;
  readonly node: FakeCoordination;
}

/** The state that the fake engines share. */
export class FakeGroup {
  readonly state: CoordinationState = new CoordinationState();
  readonly watchers = new Set<Watcher>();
  readonly host: FakeHost;

  constructor(host: FakeHost) {
    this.host = host;
  }

  /** Creates a node's engine. */
  node(owner: string): FakeCoordination {
    return new FakeCoordination(this, owner);
  }

  tell(change: TableChange | undefined): void {
    if (change === undefined) return;
    for (const { table, range, queue, node } of this.watchers) {
      const entries = change.entries.filter((it) => it.table === table && inRange(range, it.key));
      if (entries.length > 0 && !node.isCut) queue.push({ kind: "change", ...change, entries });
    }
  }
}

class FakeLease extends LocalLease {
  constructor(host: FakeHost, readonly id: number) {
    super(host, ttlMs, host.now());
  }
}

/** An in-memory coordination engine for tests. */
export class FakeCoordination implements Coordination {
  readonly id = "fake";
  isCut = false;
  /** Runs once, between the next commit and its answer. */
  beforeNextAnswer: (() => void) | undefined;
  readonly #group: FakeGroup;
  readonly #owner: string;
  #lease: FakeLease | undefined;
  #sequence = 0;

  constructor(group: FakeGroup, owner: string) {
    this.#group = group;
    this.#owner = owner;
  }

  async commit(transaction: Transaction) {
    await Promise.resolve();
    const fault = transactionFault(transaction);
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    this.#reach();
    const { state } = this.#group;
    const lease = this.#lease ??= this.#open();
    const sequence = ++this.#sequence;
    const { outcome: { held, revision, refused }, change } = state.apply({
      kind: "commit",
      session: lease.id,
      sequence,
      answered: sequence,
      transaction,
    });
    if (refused !== undefined) throw new MycnetError("overloaded", refused);
    this.#group.tell(change);
    const meanwhile = this.beforeNextAnswer;
    this.beforeNextAnswer = undefined;
    meanwhile?.();
    return { held, revision, lease };
  }

  async lease() {
    await Promise.resolve();
    this.#reach();
    return this.#lease ??= this.#open();
  }

  async read(table: string, query: CoordinationOptions & TableQuery = {}) {
    await Promise.resolve();
    this.#reach();
    const { state } = this.#group;
    return { revision: state.revision, entries: state.query(table, query) };
  }

  async *watch(
    table: string,
    signal: AbortSignal,
    range: TableRange = {},
  ): AsyncGenerator<TableChanges> {
    const queue = new BoundedQueue<TableChanges>({ signal }, () => {
      throw new Error("a test watches more than it reads");
    });
    const watcher = { table, range, queue, node: this };
    this.#group.watchers.add(watcher);
    try {
      yield { kind: "view", ...await this.read(table, range) };
      yield* queue.read();
    } finally {
      this.#group.watchers.delete(watcher);
    }
  }

  status() {
    return Promise.resolve({ leader: "a", voters: ["a"], learners: [], spare: 0, term: 1 });
  }

  /** Partitions the node. Its lease expires first by its own clock, then for the group. */
  cut(): void {
    this.isCut = true;
    const lease = this.#lease;
    if (lease === undefined) return;
    const { host } = this.#group;
    lease.renewed(host.now());
    host.after(ttlMs, () => this.end());
  }

  /** Ends the lease locally, without telling the group. */
  forget(): void {
    this.#lease?.end("the group was not reached in time");
    this.#lease = undefined;
  }

  /** Ends the node's session in the group. */
  end(): void {
    const lease = this.#lease;
    this.#lease = undefined;
    if (lease === undefined) return;
    this.#group.tell(this.#group.state.apply({ kind: "close", sessions: [lease.id] }).change);
    lease.end("it was ended");
  }

  #open(): FakeLease {
    const { state, host } = this.#group;
    const { outcome } = state.apply({ kind: "open", owner: this.#owner, ttlMs });
    const lease = new FakeLease(host, outcome.revision);
    const renewing = host.every(ttlMs / 3, () => {
      if (!this.isCut) lease.renewed(host.now());
    });
    lease.signal.addEventListener("abort", () => renewing[Symbol.dispose]());
    this.#sequence = 0;
    return lease;
  }

  #reach(): void {
    if (this.isCut) throw new MycnetError("no_quorum", "it was cut off");
  }
}
