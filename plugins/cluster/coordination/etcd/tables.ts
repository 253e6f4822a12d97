/** Coordination tables as ranges of etcd keys: their encoding, paged reads, and change streams. */
import { inRange, isByKey } from "@mycnet/protocols/coordination";
import {
  codeOf,
  MycnetError,
  type TableChange,
  type TableEntry,
  type TableQuery,
  type TableRange,
  type TableView,
} from "../../../../core/mod.ts";
import {
  type EtcdClient,
  etcdPrefix,
  type EtcdRange,
  fromEtcd,
  toEtcd,
} from "../../../shared/etcd/client.ts";
import { isRevisionGone } from "../../../shared/etcd/errors.ts";

/** How often a read starts, if its revision is compacted between two pages. */
const maxReadAttempts = 3;

/** A key and its value, as etcd's gateway returns them. */
interface KeyValue {
  readonly key: string;
  readonly value?: string;
  readonly create_revision?: string;
  readonly mod_revision?: string;
  readonly lease?: string;
}

/** The most revisions that etcd puts into one batch of a watch (its `watchBatchMaxRevs`). */
const maxBatchRevisions = 1000;

/** The tables under one prefix. */
export class EtcdTables {
  readonly #client: EtcdClient;
  readonly #prefix: string;

  constructor(client: EtcdClient, prefix: string) {
    this.#client = client;
    this.#prefix = prefix;
  }

  /** The etcd key of a record. The encoding preserves prefixes. */
  keyOf(table: string, key: string): string {
    return `${this.#prefix}${encodeURIComponent(table)}/${encodeURIComponent(key)}`;
  }

  /** Reads the entries that a query selects, at one revision. */
  async read(table: string, query: TableQuery, signal: AbortSignal): Promise<TableView> {
    for (let attempt = 1;; attempt++) {
      try {
        return await this.#oldest(table, query, signal) ?? await this.#scan(table, query, signal);
      } catch (error) {
        if (!isRevisionGone(error) || attempt === maxReadAttempts) throw error;
      }
    }
  }

  /** See `Coordination.readTables`. */
  async readAll(
    prefixes: readonly string[],
    onPinned: () => void,
    signal: AbortSignal,
  ): Promise<TableView> {
    const view = { revision: 0, entries: [] as TableEntry[] };
    for await (const { revision, kvs } of this.#client.pages(etcdPrefix(this.#prefix), signal)) {
      if (view.revision === 0) onPinned();
      view.revision = revision;
      for (const kv of kvs) {
        const table = decodeURIComponent(fromEtcd(kv.key).slice(this.#prefix.length).split("/")[0]);
        if (prefixes.some((it) => table.startsWith(it))) {
          view.entries.push(this.#entryOf(table, kv));
        }
      }
    }
    return view;
  }

  /**
   * Yields the changes in a range from a revision on, for as long as one etcd watch lasts.
   * Ends with `"missed"` if etcd cancels the watch, as it does after a compaction. A change without
   * entries says that there were no others up to its revision.
   */
  async *changes(
    table: string,
    range: TableRange,
    from: number,
    signal: AbortSignal,
  ): AsyncGenerator<TableChange | "missed"> {
    const request = { ...this.#rangeOf(table, range), start_revision: `${from}` };
    for await (const { events, canceled, progress } of this.#client.watch(request, signal)) {
      if (canceled) return yield "missed";
      if (progress !== undefined) yield { revision: progress, entries: [] };
      yield* this.#changesOf(table, range, events);
    }
  }

  /**
   * See `Coordination.readChanges`. etcd does not say when a watch has caught up, but its first batch
   * of events reaches the present unless it is full.
   */
  async history(
    table: string,
    from: number,
    signal: AbortSignal,
  ): Promise<TableChange[] | undefined> {
    if (!await this.#wasWrittenAt(table, from, signal)) return undefined;
    const request = { ...this.#rangeOf(table, {}), start_revision: `${from}` };
    const changes: TableChange[] = [];
    for await (const { events, canceled, fragment } of this.#client.watch(request, signal)) {
      if (canceled) return undefined;
      changes.push(...this.#changesOf(table, {}, events));
      if (changes.length >= maxBatchRevisions) return undefined;
      if (changes.length > 0 && !fragment) return changes;
    }
    throw new MycnetError("unavailable", "etcd ended a watch before its first event");
  }

  /** True if etcd still has a write to the table at this revision, so a watch gets an event. */
  async #wasWrittenAt(table: string, revision: number, signal: AbortSignal): Promise<boolean> {
    const written = { revision: `${revision}`, min_mod_revision: `${revision}` };
    const request = { ...this.#rangeOf(table, {}), ...written, limit: "1", keys_only: true };
    try {
      const { kvs = [] } = await this.#client.call("kv/range", request, signal);
      return kvs.length > 0;
    } catch (error) {
      if (isRevisionGone(error)) return false;
      throw error;
    }
  }

  /** Groups the events of a watch by revision. */
  #changesOf(
    table: string,
    range: TableRange,
    events: readonly { readonly type?: string; readonly kv: KeyValue }[],
  ): TableChange[] {
    const changes = new Map<number, TableChange["entries"][number][]>();
    for (const { type, kv } of events) {
      const entry = this.#entryOf(table, kv);
      const { key, revision } = entry;
      if (!inRange(range, key)) continue;
      if (!changes.has(revision)) changes.set(revision, []);
      changes.get(revision)!.push(type === "DELETE" ? { table, key, revision } : entry);
    }
    return [...changes].map(([revision, entries]) => ({ revision, entries }));
  }

  /** Lets etcd pick the oldest few entries. Undefined if the query needs a scan. */
  async #oldest(
    table: string,
    query: TableQuery,
    signal: AbortSignal,
  ): Promise<TableView | undefined> {
    const { key, prefix = "", limit } = query;
    if (isByKey(query) || key !== undefined || !prefix.isWellFormed()) return undefined;
    if (!Number.isSafeInteger(limit) || limit === 0) return undefined;
    const order = { sort_target: "CREATE", sort_order: "ASCEND", limit: `${limit}` };
    try {
      const request = { ...this.#rangeOf(table, query), ...order };
      const { header, kvs = [] } = await this.#client.call("kv/range", request, signal);
      const entries = kvs.map((kv: KeyValue) => this.#entryOf(table, kv));
      return { revision: Number(header.revision), entries };
    } catch (error) {
      if (codeOf(error) === "too_large") return undefined;
      throw error;
    }
  }

  async #scan(table: string, query: TableQuery, signal: AbortSignal): Promise<TableView> {
    const { after, limit = Infinity } = query;
    const wanted = isByKey(query) ? limit : Infinity;
    let range = this.#rangeOf(table, query);
    // Encoded keys are ASCII, so strings compare as etcd compares their bytes.
    const first = after === undefined ? "" : `${this.keyOf(table, after.toWellFormed())}\0`;
    if (first > fromEtcd(range.key)) {
      if (range.range_end === undefined || first >= fromEtcd(range.range_end)) {
        return { revision: await this.revision(table, signal), entries: [] };
      }
      range = { ...range, key: toEtcd(first) };
    }
    const entries: TableEntry[] = [];
    let revision = 0;
    for await (const page of this.#client.pages(range, signal, wanted)) {
      revision = page.revision;
      for (const kv of page.kvs) {
        const entry = this.#entryOf(table, kv);
        if (inRange(query, entry.key)) entries.push(entry);
      }
      if (entries.length >= wanted) break;
    }
    if (!isByKey(query)) entries.sort((a, b) => a.created - b.created);
    return { revision, entries: entries.slice(0, limit) };
  }

  /** The current revision. It is asked within a table, which the user's role may read. */
  async revision(table: string, signal: AbortSignal): Promise<number> {
    const request = { key: toEtcd(this.keyOf(table, "")), count_only: true };
    return Number((await this.#client.call("kv/range", request, signal)).header.revision);
  }

  /** The etcd keys of a range. Half a surrogate pair cannot be encoded, so callers also filter. */
  #rangeOf(table: string, { key, prefix = "" }: TableRange): EtcdRange {
    return key === undefined
      ? etcdPrefix(this.keyOf(table, prefix.replace(/\p{Surrogate}.*/su, "")))
      : { key: toEtcd(this.keyOf(table, key.toWellFormed())) };
  }

  #entryOf(table: string, kv: KeyValue): TableEntry {
    const [, key] = fromEtcd(kv.key).slice(this.#prefix.length).split("/");
    return {
      table,
      key: decodeURIComponent(key!),
      value: Uint8Array.fromBase64(kv.value ?? ""),
      created: Number(kv.create_revision ?? 0),
      revision: Number(kv.mod_revision ?? 0),
      session: kv.lease === undefined || kv.lease === "0" ? 0 : 1,
    };
  }
}
