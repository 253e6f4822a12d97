/**
 * The caller's side of live queries, for one session type. See watchers.ts for the hosts' side.
 *
 * A live query yields its page again whenever that changes. Hosts do not push pages. Reading a page
 * registers a watch, and the host then only sends a notice that the page may have changed. One long
 * poll to each host, called a feed, carries the notices of all queries.
 *
 * Readers of the same query share it. A page is read only when a reader asks for a newer one than
 * the last, so a slow reader costs nothing and skips to the latest page.
 *
 * When a shard moves, its new primary knows no watches. The queries are then resumed: sent in
 * batches, with a digest of their pages. Only those whose pages differ are read again.
 *
 * A query has two counters. Its `version` rises whenever the page may have changed, and a page is
 * current while it has that version. `reads` numbers its reads, and is sent with each watch.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import {
  backOff,
  Condition,
  forEachConcurrently,
  hasTrait,
  type Host,
  indexLimits,
  type LogRoutes,
  MycnetError,
  orAborted,
  raceTimeout,
  statedReason,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { Semaphore } from "../../../shared/collections/semaphore.ts";
import { layoutId, layoutsOf } from "../../../shared/shards/layout.ts";
import { inVersion } from "../requests/state_conversion.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { encodedStateOf } from "../requests/states.ts";
import { digestOf, fillPage, type MergedPage, mergePages } from "./pages.ts";
import {
  type IndexHosts,
  type OpenHosts,
  type PageInput,
  type ResumedWatch,
  resumedWatches,
  type WatchInput,
} from "./requests.ts";

/** After a restore all pages are read again, which must leave room for other requests. */
const concurrentReads = 16;
const concurrentResumes = 8;
const retries = { initial: 20, cap: 1000, least: 0.5 };
/**
 * The errors after which a first page is retried. A type is `not_found` until a host has started.
 */
const isRetriedAtStart = (error: unknown): boolean =>
  hasTrait(error, "transient", "closed", "not_found");
/** The errors after which a later page is retried. They include two that an operator can fix. */
const isRetriedLater = (error: unknown): boolean =>
  isRetriedAtStart(error) || hasTrait(error, "conflict", "corrupted");

/** The dependencies of {@linkcode LiveQueries}. */
export interface LiveDependencies {
  readonly host: Host;
  readonly type: string;
  /** Returns the type's hosts. @throws `not_found`. */
  readonly open: OpenHosts;
  routes(): LogRoutes;
}

/** A page, and the version of its query at which the read began. */
interface VersionedPage {
  readonly version: number;
  readonly sessions: readonly ListedSession[];
  /** The page before its states were converted. */
  readonly stored: MergedPage;
}

/** What a query reads: the shard of its partition, or all shards. */
type Source = number | "all";

/** A query that all its readers share. */
interface LiveQuery {
  readonly id: number;
  /** Its input as JSON, by which equal queries are found. */
  readonly name: string;
  readonly input: PageInput;
  readonly changed: Condition;
  /** Aborts when its last reader has left. */
  readonly abandoned: AbortController;
  /** Undefined until its first read. */
  source: Source | undefined;
  /** Rises whenever the page may have changed. */
  version: number;
  /** The number of reads so far. */
  reads: number;
  readers: number;
  page: VersionedPage | undefined;
  reading: Promise<void> | undefined;
  /** Why the last read has failed, and how many have in a row. */
  problem: unknown;
  failures: number;
}

/** The long poll for the notices of one host. */
interface Feed {
  readonly id: string;
  readonly node: string;
  readonly closed: AbortController;
  /** The queries that the host may know. */
  readonly queries: Set<number>;
  /** The shards for which it may watch them. */
  readonly shards: Set<number>;
  /** The queries that have ended since the last poll. */
  readonly ended: number[];
  /** The host's id of this feed. It changes if the host has forgotten the feed. */
  instance: string | undefined;
}

/** Runs live queries. While there is none, it has no feed and no timer. */
export class LiveQueries {
  readonly #dependencies: LiveDependencies;
  readonly #byName = new Map<string, LiveQuery>();
  readonly #byId = new Map<number, LiveQuery>();
  readonly #feeds = new Map<string, Feed>();
  /** Limits concurrent reads for each index and source, so that one that hangs delays no other. */
  readonly #turns = new Map<string, Semaphore>();
  /** For each source that is being resumed: the shards whose primaries may not know its queries. */
  readonly #unwatched = new Map<Source, Set<number>>();
  #lastId = 0;
  #readers = 0;
  /** The subscription to changes of the shards' primaries. */
  #placement: Disposable | undefined;

  constructor(dependencies: LiveDependencies) {
    this.#dependencies = dependencies;
  }

  /**
   * Yields a query's page, and then each different one, until the signal aborts.
   * @param timeoutMs the longest wait for the first page. Later ones are retried without a limit.
   * @throws `overloaded`; as a query.
   */
  async *follow(
    input: PageInput,
    timeoutMs: number,
    signal: AbortSignal,
  ): AsyncGenerator<readonly ListedSession[]> {
    const query = this.#join(input);
    try {
      const first = this.#latestPage(query, signal, isRetriedAtStart);
      let shown = await raceTimeout(this.#dependencies.host, timeoutMs, first, () => {
        throw query.problem ??
          new MycnetError(
            "unavailable",
            `the index "${input.name}" gave no page within ${timeoutMs} ms`,
          );
      });
      yield shown.sessions;
      for (;;) {
        await query.changed.until(() => query.version > shown.version, signal);
        const page = await this.#latestPage(query, signal, isRetriedLater);
        const hasChanged = !haveSameStates(shown.sessions, page.sessions);
        shown = page;
        if (hasChanged) yield page.sessions;
      }
    } finally {
      this.#leave(query);
    }
  }

  #join(input: PageInput): LiveQuery {
    if (this.#readers >= indexLimits.watchers) {
      const message =
        `this node has ${this.#readers} live queries of "${this.#dependencies.type}" already`;
      throw new MycnetError("overloaded", message, {
        remedy: "End those that are no longer read, or spread them over more nodes.",
      });
    }
    const name = JSON.stringify(input);
    const query = this.#byName.getOrInsertComputed(name, () => ({
      id: ++this.#lastId,
      name,
      input,
      changed: new Condition(),
      abandoned: new AbortController(),
      source: undefined,
      version: 0,
      reads: 0,
      readers: 0,
      page: undefined,
      reading: undefined,
      problem: undefined,
      failures: 0,
    }));
    this.#byId.set(query.id, query);
    this.#readers++;
    query.readers++;
    // A new reader must see its own earlier writes, whose notices may still be on their way.
    query.version++;
    return query;
  }

  #leave(query: LiveQuery): void {
    this.#readers--;
    query.readers--;
    if (query.readers > 0) return;
    query.abandoned.abort();
    this.#byName.delete(query.name);
    this.#byId.delete(query.id);
    for (const feed of this.#feeds.values()) {
      if (feed.queries.delete(query.id)) feed.ended.push(query.id);
      if (this.#readers === 0) this.#close(feed);
    }
    if (this.#readers > 0) return;
    this.#placement?.[Symbol.dispose]();
    this.#placement = undefined;
  }

  /** Returns a page whose read began after this call, or after the last possible change. */
  async #latestPage(
    query: LiveQuery,
    signal: AbortSignal,
    isRetried: (error: unknown) => boolean,
  ): Promise<VersionedPage> {
    const { version } = query;
    while (query.page === undefined || query.page.version < version) {
      query.reading ??= withoutCallContext(() => this.#readInTurn(query)).finally(() =>
        query.reading = undefined
      );
      await orAborted(query.reading, signal);
      query.abandoned.signal.throwIfAborted();
      const { problem } = query;
      if (problem === undefined) continue;
      if (statedReason(problem) === "newer_state" || !isRetried(problem)) throw problem;
    }
    return query.page;
  }

  /**
   * Reads a page and notes the outcome. A backoff holds its turn, which limits the rate of retries.
   */
  async #readInTurn(query: LiveQuery): Promise<void> {
    const { host } = this.#dependencies;
    const { signature, partition } = query.input;
    const shard = partition === undefined ? "all" : this.#dependencies.routes().shardOf(partition);
    const turns = this.#turns.getOrInsertComputed(
      `${shard} ${signature}`,
      () => new Semaphore(concurrentReads),
    );
    using _turn = await turns.acquire();
    if (query.failures > 0) {
      await backOff(host, retries, query.failures - 1, query.abandoned.signal);
    }
    try {
      await this.#read(query);
      query.problem = undefined;
      query.failures = 0;
    } catch (error) {
      query.problem = error;
      query.failures++;
    }
  }

  async #read(query: LiveQuery): Promise<void> {
    const hosts = await this.#dependencies.open({ signal: query.abandoned.signal, isOnce: true });
    query.abandoned.signal.throwIfAborted();
    this.#placement ??= this.#followPlacement(hosts);
    const { id, version, input: { partition } } = query;
    query.source = partition !== undefined && hosts.isPartitioned
      ? hosts.shardOf(partition)
      : "all";
    query.reads++;
    const readNumber = query.reads;
    const feeds = new Map<readonly number[], Feed>();
    const answers = await hosts.askHosts(hosts.shardsOf(partition), "page", (shards, node) => {
      const feed = this.#feedOf(node, shards);
      feeds.set(shards, feed);
      return { ...query.input, watch: addWatch(feed, id, readNumber) };
    });
    for (const { shards, result } of answers) {
      this.#noteInstance(feeds.get(shards)!, result.instance!);
    }
    const first = mergePages(answers.map((it) => it.result), query.input);
    const stored = await fillPage(hosts, query.input, first);
    const sessions = await inVersion(hosts, query.input.stateVersion, stored.sessions);
    query.page = { version, sessions, stored };
  }

  /**
   * Resumes queries when a shard gets a new primary. The old one may be down, and unable to say so.
   */
  #followPlacement({ all: shards, layout }: IndexHosts): Disposable {
    const routes = this.#dependencies.routes();
    const owners = () => shards.map((it) => `${routes.owner(it)} ${routes.term(it)?.epoch}`);
    let known = owners();
    return routes.onChange(() => {
      if (layoutId(layoutsOf(routes).layout) !== layout) return this.#startOver();
      const current = owners();
      this.#resume(shards.filter((_, at) => current[at] !== known[at]));
      known = current;
    });
  }

  /** Starts from scratch after a resharding, in which the shards' numbers change their meaning. */
  #startOver(): void {
    this.#placement?.[Symbol.dispose]();
    this.#placement = undefined;
    for (const query of this.#byId.values()) query.source = undefined;
    for (const feed of this.#feeds.values()) this.#close(feed);
    this.#markChanged(this.#byId.keys());
  }

  /**
   * Has the primaries of some shards watch their queries again. Each source is resumed by itself,
   * so a shard that is down delays only the queries that read it.
   */
  #resume(shards: readonly number[]): void {
    if (shards.length === 0) return;
    const sources = new Set(this.#byId.values().map((it) => it.source));
    if (sources.has("all")) this.#markUnwatched("all", shards);
    for (const shard of shards.filter((it) => sources.has(it))) this.#markUnwatched(shard, [shard]);
  }

  #markUnwatched(source: Source, shards: readonly number[]): void {
    const isResuming = this.#unwatched.has(source);
    const unwatched = this.#unwatched.getOrInsert(source, new Set());
    for (const shard of shards) unwatched.add(shard);
    if (!isResuming) void withoutCallContext(() => this.#resumeSource(source, unwatched));
  }

  async #resumeSource(source: Source, unwatched: Set<number>): Promise<void> {
    while (unwatched.size > 0) {
      const shards = [...unwatched];
      unwatched.clear();
      const queries = [...this.#byId.values()].filter((it) => it.source === source);
      // The pages that change most are the most likely to have changed during the move.
      queries.sort((a, b) => b.reads - a.reads);
      const batches = Map.groupBy(queries, (_, at) => Math.floor(at / resumedWatches)).values();
      // If a batch fails, its queries are read again, and those reads report any lasting error.
      const resume = (batch: LiveQuery[]) =>
        this.#resumeBatch(shards, batch).catch(() => this.#markChanged(batch.map((it) => it.id)));
      await forEachConcurrently(batches, concurrentResumes, resume);
    }
    this.#unwatched.delete(source);
  }

  async #resumeBatch(moved: readonly number[], batch: readonly LiveQuery[]): Promise<void> {
    const hosts = await this.#dependencies.open({});
    const isCurrent = (it: LiveQuery): boolean => it.page?.version === it.version;
    // A read that is under way may have asked the previous primary.
    this.#markChanged(batch.filter((it) => !isCurrent(it)).map((it) => it.id));
    const current = batch.filter(isCurrent);
    if (current.length === 0) return;
    const feeds = new Map<readonly number[], Feed>();
    const answers = await hosts.askHosts(moved, "resume", (shards, node) => {
      const stillRead = current.filter((it) => it.readers > 0);
      if (stillRead.length === 0) throw new MycnetError("cancelled", "the live queries have ended");
      const feed = this.#feedOf(node, shards);
      feeds.set(shards, feed);
      return { watches: stillRead.map((it) => resumedWatch(it, feed, hosts, shards)) };
    });
    for (const { shards, result } of answers) {
      this.#noteInstance(feeds.get(shards)!, result.instance);
      this.#markChanged(result.changed);
    }
  }

  #markChanged(ids: Iterable<number>): void {
    for (const id of ids) {
      const query = this.#byId.get(id);
      if (query === undefined) continue;
      query.version++;
      query.changed.changed();
    }
  }

  #feedOf(node: string, shards: readonly number[]): Feed {
    const feed = this.#feeds.getOrInsertComputed(node, () => ({
      id: this.#dependencies.host.id(),
      node,
      closed: new AbortController(),
      queries: new Set(),
      shards: new Set(),
      ended: [],
      instance: undefined,
    }));
    for (const shard of shards) feed.shards.add(shard);
    return feed;
  }

  /**
   * Starts to poll a feed once its host has created it. Another instance means that notices were
   * lost.
   */
  #noteInstance(feed: Feed, instance: string): void {
    if (feed.instance === instance || feed.closed.signal.aborted) return;
    if (feed.instance !== undefined) return this.#close(feed);
    feed.instance = instance;
    void this.#poll(feed, instance).catch(() => {}).then(() => this.#close(feed));
  }

  /** Polls for notices. It returns or throws when one may have been lost. */
  async #poll(feed: Feed, instance: string): Promise<void> {
    const hosts = await this.#dependencies.open({ signal: feed.closed.signal });
    for (;;) {
      const input = { feed: feed.id, instance, ended: feed.ended.splice(0) };
      const notices = await hosts.askNode(feed.node, "changes", input);
      if (notices === null) return;
      // A plain list has only the ids of changed queries.
      const { changed, moved } = Array.isArray(notices) ? { changed: notices, moved: [] } : notices;
      this.#markChanged(changed);
      this.#resume(moved);
    }
  }

  /** Ends a feed. Its notices may have been lost, so the queries of its shards are resumed. */
  #close(feed: Feed): void {
    if (feed.closed.signal.aborted) return;
    feed.closed.abort();
    this.#feeds.delete(feed.node);
    this.#resume([...feed.shards]);
    // If this fails, the host forgets the feed once it is no longer polled.
    withoutCallContext(() => this.#sendEnd(feed)).catch(() => {});
  }

  async #sendEnd({ id, node, instance }: Feed): Promise<void> {
    if (instance === undefined) return;
    const hosts = await this.#dependencies.open({});
    await hosts.askNode(node, "changes", { feed: id, instance, ended: [], isLast: true });
  }
}

function addWatch(feed: Feed, id: number, read: number): WatchInput {
  feed.queries.add(id);
  return { feed: feed.id, id, read };
}

function resumedWatch(
  { id, input, reads, page }: LiveQuery,
  feed: Feed,
  hosts: IndexHosts,
  shards: readonly number[],
): ResumedWatch {
  const { sessions, next } = page!.stored;
  const own = sessions.filter(([key]) => shards.includes(hosts.shardOf(key)));
  const watch = addWatch(feed, id, reads);
  return { ...input, watch, count: own.length, digest: digestOf(own), last: next ?? null };
}

function haveSameStates(a: readonly ListedSession[], b: readonly ListedSession[]): boolean {
  return a.length === b.length && a.every((session, at) => {
    const [key] = session;
    const [otherKey] = b[at];
    return key === otherKey && sameBytes(encodedStateOf(session)!, encodedStateOf(b[at])!);
  });
}
