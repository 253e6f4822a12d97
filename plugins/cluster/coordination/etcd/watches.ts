/**
 * The watches of one node.
 *
 * Each etcd watch takes a connection. The first few watches of a table get their own, so that etcd
 * sends only their ranges. All further ones share one stream of the whole table.
 */
import { RangeIndex } from "@mycnet/protocols/coordination";
import {
  backOff,
  BoundedQueue,
  codeOf,
  Condition,
  errorFields,
  type Host,
  onAbort,
  orAborted,
  type TableChange,
  type TableChanges,
  type TableRange,
  type TableView,
} from "../../../../core/mod.ts";
import type { EtcdMonitor } from "./monitor.ts";
import type { EtcdRevisions } from "./revisions.ts";
import type { EtcdTables } from "./tables.ts";

/** How many watches of a table get a stream of their own. */
const maxOwnStreams = 4;
/** How many watches read their view at the same time. */
const maxViewReads = 16;
/** A watch on a shared stream that falls further behind than this gets a new view. */
const maxUnreadChanges = 1024;
/** Backoff between attempts, in ms. */
const pauses = { initial: 100, cap: 5000, least: 0.5 };

/** Undefined stands for changes that were dropped. */
type Subscriber = BoundedQueue<TableChange | undefined>;

/** One stream of a whole table. */
interface SharedStream {
  readonly subscribers: RangeIndex<Subscriber>;
  /** Aborting it ends the stream. Its subscribers then start again with a view. */
  readonly over: AbortController;
  /** Resolves once `revision` is known. */
  readonly started: PromiseWithResolvers<void>;
  /** All changes up to this revision have been dispatched. */
  revision: number;
}

/** Serves `Coordination.watch`. */
export class EtcdWatches {
  readonly #host: Host;
  readonly #tables: EtcdTables;
  readonly #revisions: EtcdRevisions;
  readonly #monitor: EtcdMonitor;
  readonly #closing: AbortSignal;
  /** The number of unshared streams, by table. */
  readonly #ownStreams = new Map<string, number>();
  readonly #shared = new Map<string, SharedStream>();
  readonly #readEnded = new Condition();
  #reads = 0;

  constructor(
    host: Host,
    tables: EtcdTables,
    revisions: EtcdRevisions,
    monitor: EtcdMonitor,
    closing: AbortSignal,
  ) {
    this.#monitor = monitor;
    this.#host = host;
    this.#tables = tables;
    this.#revisions = revisions;
    this.#closing = closing;
  }

  /** Yields a view and then each change, and another view whenever changes were missed. */
  async *watch(
    table: string,
    range: TableRange,
    signal: AbortSignal,
  ): AsyncGenerator<TableChanges> {
    const over = new AbortController();
    const ends = AbortSignal.any([signal, over.signal, this.#closing]);
    try {
      for (let failures = 0; !ends.aborted; failures++) {
        try {
          const all = (this.#ownStreams.get(table) ?? 0) < maxOwnStreams
            ? this.#watchAlone(table, range, ends)
            : this.#watchShared(table, range, ends);
          for await (const own of all) {
            const news = await this.#revisions.convert(own, ends);
            if (ends.aborted) return;
            if (news.kind === "change") failures = 0;
            yield news;
          }
        } catch (error) {
          if (ends.aborted) return;
          this.#failed(error);
        }
        await backOff(this.#host, pauses, failures, ends);
      }
    } finally {
      over.abort();
    }
  }

  async *#watchAlone(
    table: string,
    range: TableRange,
    signal: AbortSignal,
  ): AsyncGenerator<TableChanges> {
    this.#countOwn(table, 1);
    // A consumer may abort and never resume this generator.
    using _abandoned = onAbort(signal, () => this.#countOwn(table, -1));
    try {
      const { history } = this.#monitor;
      const view = await this.#view(table, range, signal);
      yield { kind: "view", ...view };
      for await (const change of this.#follow(table, range, view.revision, history, signal)) {
        yield { kind: "change", ...change };
      }
    } finally {
      if (!signal.aborted) this.#countOwn(table, -1);
    }
  }

  async *#watchShared(
    table: string,
    range: TableRange,
    signal: AbortSignal,
  ): AsyncGenerator<TableChanges> {
    const stream = this.#shared.get(table) ?? this.#share(table);
    const queue: Subscriber = new BoundedQueue<TableChange | undefined>(
      { capacity: maxUnreadChanges, signal },
      () => undefined,
      () => {
        stream.subscribers.delete(range, queue);
        if (stream.subscribers.size === 0) stream.over.abort();
      },
    );
    // Subscribing before the read leaves no gap between the view and the changes.
    stream.subscribers.add(range, queue);
    try {
      await orAborted(stream.started.promise, signal);
      const dispatched = stream.revision;
      const view = await this.#view(table, range, signal);
      // etcd was restored from a backup: the stream waits for revisions that are far ahead.
      if (view.revision < dispatched) stream.over.abort();
      yield { kind: "view", ...view };
      for await (const change of queue.read()) {
        if (change === undefined) return;
        if (change.revision > view.revision) yield { kind: "change", ...change };
      }
    } finally {
      queue.end();
    }
  }

  #share(table: string): SharedStream {
    const stream: SharedStream = {
      subscribers: new RangeIndex(),
      over: new AbortController(),
      started: Promise.withResolvers(),
      revision: 0,
    };
    this.#shared.set(table, stream);
    stream.over.signal.addEventListener("abort", () => {
      this.#shared.delete(table);
      for (const queue of [...stream.subscribers.values()]) queue.end();
    });
    this.#dispatch(table, stream).catch(stream.started.reject).finally(() => stream.over.abort());
    return stream;
  }

  async #dispatch(table: string, stream: SharedStream): Promise<void> {
    const { signal } = stream.over;
    const { history } = this.#monitor;
    stream.revision = await this.#tables.revision(table, signal);
    this.#monitor.note(stream.revision);
    stream.started.resolve();
    const changes = this.#follow(table, {}, stream.revision, history, signal);
    for await (const { revision, entries } of changes) {
      const selected = new Map<Subscriber, TableChange["entries"][number][]>();
      for (const entry of entries) {
        for (const queue of stream.subscribers.matching(entry.key)) {
          if (!selected.has(queue)) selected.set(queue, []);
          selected.get(queue)!.push(entry);
        }
      }
      stream.revision = revision;
      for (const [queue, entries] of selected) queue.push({ revision, entries });
    }
  }

  /**
   * Yields the changes after a revision, across reconnects, until some are missed.
   * @param history the history that has this revision.
   */
  async *#follow(
    table: string,
    range: TableRange,
    after: number,
    history: AbortSignal,
    wanted: AbortSignal,
  ): AsyncGenerator<TableChange> {
    if (history.aborted || wanted.aborted) return;
    const over = new AbortController();
    using _restored = onAbort(history, () => over.abort());
    using _unwanted = onAbort(wanted, () => over.abort());
    const { signal } = over;
    // A reconnect starts one revision early: older versions of etcd accept a watch that starts at
    // the compacted revision, but omit that revision's deletions.
    for (let failures = 0, from = after + 1; !signal.aborted; failures++, from = after) {
      try {
        const isReconnect = from === after;
        if (isReconnect) await this.#monitor.check(table, signal);
        for await (const change of this.#tables.changes(table, range, from, signal)) {
          if (change === "missed") return;
          if (change.revision <= after) continue;
          failures = 0;
          if (change.entries.length > 0) yield change;
          after = change.revision;
        }
        failures = 0;
      } catch (error) {
        if (signal.aborted) return;
        this.#failed(error);
      }
      await backOff(this.#host, pauses, failures, signal);
    }
  }

  async #view(table: string, range: TableRange, signal: AbortSignal): Promise<TableView> {
    // The slot is taken in the check, since all waiters are checked before the first one resumes.
    await this.#readEnded.until(() => this.#reads < maxViewReads && ++this.#reads > 0, signal);
    try {
      return await this.#tables.read(table, { key: range.key, prefix: range.prefix }, signal);
    } finally {
      this.#reads--;
      this.#readEnded.changed();
    }
  }

  #countOwn(table: string, change: number): void {
    const count = (this.#ownStreams.get(table) ?? 0) + change;
    if (count === 0) this.#ownStreams.delete(table);
    else this.#ownStreams.set(table, count);
  }

  /** Logs an error, or throws it if a retry cannot help. */
  #failed(error: unknown): void {
    if (codeOf(error) === "permission_denied") throw error;
    this.#host.log.debug("Failed to watch a table in etcd; retrying", errorFields(error));
  }
}
