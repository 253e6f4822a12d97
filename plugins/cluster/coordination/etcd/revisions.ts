/**
 * Raises revisions after a restore. A client cannot raise etcd's own, so they get an offset.
 *
 * Each raise writes one key, named after its floor. A fixed number of revisions after that write,
 * revisions continue at the floor. Earlier ones keep their numbers. So a node that has read these
 * keys can number that many further revisions, and all nodes number a revision alike.
 */
import {
  type Host,
  orAborted,
  type TableChange,
  type TableEntry,
  withTimeout,
} from "../../../../core/mod.ts";
import type { EtcdMonitor } from "./monitor.ts";
import type { EtcdTables } from "./tables.ts";

/** The table of the raises. */
export const raisesTable = "mycnet.revisions";

/** The revisions from a raise's write until it takes effect. All nodes must use the same number. */
export const raiseDelay = 256;

/** The timeout of one read of that table, in ms. */
const readMs = 10_000;
/** A revision that no key has. */
const unused = Number.MAX_SAFE_INTEGER;

/** The offset of etcd's revisions, from one of them on. */
interface Raise {
  readonly from: number;
  readonly offset: number;
}

/** Converts between etcd's revisions and the cluster's. */
export class EtcdRevisions {
  readonly #host: Host;
  readonly #tables: EtcdTables;
  readonly #monitor: EtcdMonitor;
  readonly #closing: AbortSignal;
  /** Oldest first. */
  #raises: readonly Raise[] = [];
  /** The revision of etcd up to which `#raises` is complete. */
  #known = 0;
  /** The history in which `#raises` was read. A restore of etcd may have undone some. */
  #history: AbortSignal | undefined;
  #reading: Promise<void> | undefined;

  constructor(host: Host, tables: EtcdTables, monitor: EtcdMonitor, closing: AbortSignal) {
    this.#monitor = monitor;
    this.#host = host;
    this.#tables = tables;
    this.#closing = closing;
  }

  /** Returns the cluster's number of a revision of etcd. */
  async fromEtcd(revision: number, signal: AbortSignal): Promise<number> {
    this.#monitor.note(revision);
    await this.#readUntil(() => revision <= this.#known, signal);
    return this.#raised(revision);
  }

  /** Converts the revisions of a view or a change. */
  async convert<T extends TableChange>(news: T, signal: AbortSignal): Promise<T> {
    const revision = await this.fromEtcd(news.revision, signal);
    if (this.#raises.length === 0) return news;
    const entries = news.entries.map((it) => {
      const raised = { ...it, revision: this.#raised(it.revision) };
      if (it.value === undefined) return raised;
      return { ...raised, created: this.#raised((it as TableEntry).created) };
    });
    return { ...news, revision, entries };
  }

  /** Returns etcd's revision for a comparison. A number that a raise has skipped matches no key. */
  async toEtcd(revision: number, signal: AbortSignal): Promise<number> {
    await this.#readUntil(() => revision <= this.#raised(this.#known), signal);
    const raise = this.#raises.findLast((it) => it.from + it.offset <= revision);
    const own = revision - (raise?.offset ?? 0);
    return own <= this.#known && this.#raised(own) === revision ? own : unused;
  }

  #raised(revision: number): number {
    return revision + (this.#raises.findLast((it) => it.from <= revision)?.offset ?? 0);
  }

  /** Callers share reads. The first may have started before the call, but the second has not. */
  async #readUntil(isEnough: () => boolean, signal: AbortSignal): Promise<void> {
    for (let reads = 0; reads < 2 && (this.#history?.aborted || !isEnough()); reads++) {
      this.#reading ??= this.#read().finally(() => this.#reading = undefined);
      await orAborted(this.#reading, signal);
    }
  }

  async #read(): Promise<void> {
    const { history } = this.#monitor;
    const { revision, entries } = await withTimeout(
      { host: this.#host, ms: readMs, what: "etcd", signal: this.#closing },
      (signal) => this.#tables.read(raisesTable, {}, signal),
    );
    const raises: Raise[] = [];
    for (const { key, created } of entries) {
      const from = created + raiseDelay;
      const offset = Number(key) - from;
      if (offset > (raises.at(-1)?.offset ?? 0)) raises.push({ from, offset });
    }
    this.#history = history;
    this.#raises = raises;
    this.#known = revision + raiseDelay;
  }
}
