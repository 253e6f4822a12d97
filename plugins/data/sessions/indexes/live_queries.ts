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
 * A query has two counters. Its `version` rises whenever the page may have changed, and a page is
 * current while it has that version. `reads` numbers its reads, and is sent with each watch.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import {
  backOff,
  Condition,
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
import { fillPage, mergePages } from "./pages.ts";
import type { IndexHosts, OpenHosts, PageInput } from "./requests.ts";

/** After a move or a restore many pages are read again, which must leave room for other requests. */
const concurrentReads = 16;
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
      const feed = this.#feedOf(node);
      feeds.set(shards, feed);
      feed.queries.add(id);
      return { ...query.input, watch: { feed: feed.id, id, read: readNumber } };
    });
    for (const { shards, result } of answers) {
      this.#noteInstance(feeds.get(shards)!, result.instance!);
    }
    const first = mergePages(answers.map((it) => it.result), query.input);
    const stored = await fillPage(hosts, query.input, first);
    const sessions = await inVersion(hosts, query.input.stateVersion, stored.sessions);
    query.page = { version, sessions };
  }

  /** A shard's new primary knows no watches, and the old one may be down and unable to say so. */
  #followPlacement({ all: shards, layout }: IndexHosts): Disposable {
    const routes = this.#dependencies.routes();
    const owners = () => shards.map((it) => `${routes.owner(it)} ${routes.term(it)?.epoch}`);
    let known = owners();
    return routes.onChange(() => {
      if (layoutId(layoutsOf(routes).layout) !== layout) return this.#startOver();
      const current = owners();
      this.#markMoved(shards.filter((_, at) => current[at] !== known[at]));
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

  /** Has the queries of some shards read again, which registers them with the new primaries. */
  #markMoved(shards: readonly number[]): void {
    if (shards.length === 0) return;
    const sources = new Set<Source | undefined>(["all", ...shards]);
    const moved = this.#byId.values().filter((it) => sources.has(it.source));
    this.#markChanged(moved.map((it) => it.id));
  }

  #markChanged(ids: Iterable<number>): void {
    for (const id of ids) {
      const query = this.#byId.get(id);
      if (query === undefined) continue;
      query.version++;
      query.changed.changed();
    }
  }

  #feedOf(node: string): Feed {
    return this.#feeds.getOrInsertComputed(node, () => ({
      id: this.#dependencies.host.id(),
      node,
      closed: new AbortController(),
      queries: new Set(),
      ended: [],
      instance: undefined,
    }));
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
      this.#markMoved(moved);
    }
  }

  /** Ends a feed. Its notices may have been lost, so its queries are read again. */
  #close(feed: Feed): void {
    if (feed.closed.signal.aborted) return;
    feed.closed.abort();
    this.#feeds.delete(feed.node);
    this.#markChanged(feed.queries);
    // If this fails, the host forgets the feed once it is no longer polled.
    withoutCallContext(() => this.#sendEnd(feed)).catch(() => {});
  }

  async #sendEnd({ id, node, instance }: Feed): Promise<void> {
    if (instance === undefined) return;
    const hosts = await this.#dependencies.open({});
    await hosts.askNode(node, "changes", { feed: id, instance, ended: [], isLast: true });
  }
}

function haveSameStates(a: readonly ListedSession[], b: readonly ListedSession[]): boolean {
  return a.length === b.length && a.every((session, at) => {
    const [key] = session;
    const [otherKey] = b[at];
    return key === otherKey && sameBytes(encodedStateOf(session)!, encodedStateOf(b[at])!);
  });
}
