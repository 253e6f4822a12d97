/**
 * Multiplexes watches over one change stream, because a link has few streams and the application
 * needs them too.
 *
 * A stream is opened with its tables, their ranges and a start revision. A watch that it does not
 * cover restarts it from the oldest revision of any watch, and the other watches skip duplicates.
 * The restart waits until the stream has caught up once, so short-lived watches cannot starve the
 * others. A slow consumer cannot either: its backlog is dropped at a limit, and it must read its
 * table again.
 */
import {
  entrySize,
  RangeIndex,
  type TableChange,
  type TableRange,
} from "@mycnet/protocols/coordination";
import {
  backOff,
  type Host,
  isServiceError,
  MycnetError,
  onAbort,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { SeenHistory } from "./seen_history.ts";
import {
  coordinationService,
  indexRanges,
  isTransient,
  maxFollowed,
  maxRanges,
  type NamedRange,
  pauses,
  type StreamedChange,
} from "./service.ts";

/** The largest backlog of a watch, in bytes. */
const unreadBytes = 8 << 20;

/** A table with more ranges is followed whole, so that further watches need no new stream. */
const rangesPerTable = 64;

/** Opens the stream on a member. @param isAgain true if the previous stream failed. */
type Open = (
  input: { tables: string[]; ranges: NamedRange[]; after: number },
  signal: AbortSignal,
  isAgain: boolean,
) => AsyncIterable<StreamedChange>;

interface Watch {
  readonly range: TableRange;
  /**
   * The watch has all changes up to this revision and, while `isServed`, up to the stream's
   * position.
   */
  after: number;
  isServed: boolean;
  readonly unread: TableChange[];
  bytes: number;
  /** Set when the watch has ended. Without an error, it has missed changes. */
  end?: { readonly error?: unknown };
  wake?: () => void;
}

interface Stream {
  readonly tables: ReadonlySet<string>;
  readonly ranges: NamedRange[];
  /** `ranges` by table. A table without an entry is followed whole. */
  readonly filters: ReadonlyMap<string, RangeIndex<null>>;
  readonly over: AbortController;
  /** The last revision received. */
  at: number;
  hasCaughtUp: boolean;
  /** The id of the member's group, once it has named it. */
  group?: string;
  /** The set of watches has changed, so the stream must be restarted. */
  isOutdated: boolean;
}

/** Multiplexes many watches over one change stream. */
export class Feed {
  readonly #host: Host;
  readonly #open: Open;
  /** By table. */
  readonly #watches = new Map<string, RangeIndex<Watch>>();
  readonly #seen: SeenHistory;
  #stream: Stream | undefined;
  /** The group whose revisions the watches count in. */
  #group: string | undefined;

  constructor(host: Host, seen: SeenHistory, open: Open) {
    this.#host = host;
    this.#seen = seen;
    this.#open = open;
  }

  /** True while there are watches. */
  get isActive(): boolean {
    return this.#stream !== undefined;
  }

  /**
   * Yields the changes in a range of a table after a revision, until some are missed or the signal
   * aborts.
   */
  async *follow(
    table: string,
    range: TableRange,
    after: number,
    signal: AbortSignal,
  ): AsyncGenerator<TableChange> {
    const watches = this.#watches.get(table) ?? new RangeIndex<Watch>();
    if (watches.size === 0 && this.#watches.size >= maxFollowed) {
      throw new MycnetError(
        "overloaded",
        `this node already watches the maximum of ${maxFollowed} tables`,
      );
    }
    const stream = this.#stream;
    const isServed = stream !== undefined && stream.tables.has(table) && stream.at <= after &&
      (stream.filters.get(table)?.covers(range) ?? true);
    const watch: Watch = { range, after, isServed, unread: [], bytes: 0 };
    watches.add(range, watch);
    this.#watches.set(table, watches);
    if (stream === undefined) void withoutCallContext(() => this.#run());
    else if (!isServed) outdate(stream);
    using _listening = onAbort(signal, () => this.#end(table, watch));
    try {
      while (!signal.aborted) {
        const change = watch.unread.shift();
        if (change !== undefined) {
          watch.bytes -= sizeOf(change);
          yield change;
        } else if (watch.end === undefined) await new Promise<void>((wake) => watch.wake = wake);
        else if (watch.end.error === undefined) return;
        else throw watch.end.error;
      }
    } finally {
      this.#end(table, watch);
    }
  }

  /** Restarts the stream, because its member may have become unusable. */
  move(): void {
    this.#stream?.over.abort();
  }

  async #run(): Promise<void> {
    for (let failures = 0; this.#watches.size > 0;) {
      const stream = this.#stream = this.#nextStream();
      const { signal } = stream.over;
      try {
        const input = { tables: [...stream.tables], ranges: stream.ranges, after: stream.at };
        for await (const change of this.#open(input, signal, failures > 0)) {
          failures = 0;
          if (change.group) this.#noteGroup(stream, change.group);
          if (change.entries.length > 0) this.#seen.advance(stream.group, change.revision);
          this.#dispatch(stream, change);
        }
      } catch (error) {
        if (signal.aborted) continue;
        const isForgotten = isServiceError(coordinationService, error);
        for (const [table, it] of this.#all()) {
          if (!isForgotten && !isTransient(error)) this.#end(table, it, error);
          else if (isForgotten && it.after <= stream.at) this.#end(table, it);
        }
        if (isForgotten) continue;
      }
      await backOff(this.#host, pauses, failures++, signal);
    }
    this.#stream = undefined;
    this.#group = undefined;
  }

  /** A new group may count from a lower revision, so the watches must read their tables again. */
  #noteGroup(stream: Stream, group: string): void {
    const isNew = this.#group !== undefined && this.#group !== group;
    this.#group = group;
    stream.group = group;
    if (!isNew) return;
    for (const [table, it] of [...this.#all()]) this.#end(table, it);
  }

  /** Describes a stream that covers all watches. */
  #nextStream(): Stream {
    let at = Infinity;
    for (const [, it] of this.#all()) {
      if (it.isServed) it.after = Math.max(it.after, this.#stream!.at);
      it.isServed = true;
      at = Math.min(at, it.after);
    }
    const tables = new Set(this.#watches.keys());
    const ranges: NamedRange[] = [];
    for (const [table, watches] of this.#watches) {
      if (watches.size > Math.min(rangesPerTable, maxRanges - ranges.length)) continue;
      if (!watches.covers({})) ranges.push(...watches.ranges().map((it) => ({ table, ...it })));
    }
    return {
      tables,
      ranges,
      filters: indexRanges(ranges),
      over: new AbortController(),
      at,
      hasCaughtUp: false,
      isOutdated: false,
    };
  }

  #dispatch(stream: Stream, { revision, entries: all }: TableChange): void {
    stream.at = revision;
    stream.hasCaughtUp ||= all.length === 0;
    for (const [table, entries] of Map.groupBy(all, (it) => it.table)) {
      const watches = this.#watches.get(table);
      stream.isOutdated ||= watches === undefined;
      const concerned = new Map<Watch, TableChange["entries"][number][]>();
      for (const entry of entries) {
        for (const it of watches?.matching(entry.key) ?? []) {
          if (!it.isServed || revision <= it.after) continue;
          if (concerned.get(it)?.push(entry) === undefined) concerned.set(it, [entry]);
        }
      }
      for (const [it, entries] of concerned) {
        const change = { revision, entries };
        it.unread.push(change);
        it.wake?.();
        if ((it.bytes += sizeOf(change)) <= unreadBytes) continue;
        it.unread.length = 0;
        this.#end(table, it);
      }
    }
    if (stream.isOutdated) outdate(stream);
  }

  #end(table: string, watch: Watch, error?: unknown): void {
    const watches = this.#watches.get(table);
    if (!watches?.delete(watch.range, watch)) return;
    watch.end = { error };
    watch.wake?.();
    if (watches.size === 0) this.#watches.delete(table);
    if (this.#watches.size === 0) this.move();
  }

  *#all(): Generator<[table: string, watch: Watch]> {
    for (const [table, watches] of this.#watches) {
      for (const it of watches.values()) yield [table, it];
    }
  }
}

function outdate(stream: Stream): void {
  stream.isOutdated = true;
  if (stream.hasCaughtUp) stream.over.abort();
}

/** Estimates the memory that a change takes, in bytes. */
function sizeOf({ entries }: TableChange): number {
  return entries.reduce((sum, it) => sum + (entrySize(it) || 200), 0);
}
