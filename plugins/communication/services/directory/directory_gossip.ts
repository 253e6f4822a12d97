/**
 * Uses membership gossip to detect and fetch stale directory records.
 *
 * Records travel over links (plugins/spores/latent.ts), so the record of a distant node may arrive
 * late or never. Gossip reaches every member but is too small for records, so each member gossips
 * its record's hash as a tag. If a tag differs from the stored record, this node waits briefly,
 * because the record is usually on its way. It then asks a linked node, and if that fails, dials
 * the owner. Only the record's signature is trusted: any holder of the gossip key could have
 * written the hash.
 *
 * A wrong hash must therefore be cheap. A value that proved wrong is not fetched again, and an
 * owner that does not answer is retried a few times. The pause between fetches of one node doubles
 * while they fail. Anything missed is left to anti-entropy over links.
 */
import {
  type GossipTag,
  type Host,
  type Member,
  type Peers,
  servicesTag,
  textOf,
  type Timer,
} from "../../../../core/mod.ts";
import type { Directory } from "./directory.ts";
import type { DirectoryExchange } from "./directory_exchange.ts";
import { smallClusterNodes } from "../../../shared/node/cluster_size.ts";

/** The maximum number of concurrent fetches. */
const maxFetches = 4;
/** The maximum number of members whose tags are tracked. */
const maxMembers = 10_000;
/** The minimum delay before a fetch. Most records arrive over links within this time. */
const leastDelayMs = 100;
/** The jitter of a fetch, per member, so that not all nodes ask at once. */
const spreadPerMemberMs = 10;
const maxSpreadMs = 10_000;
/**
 * The timeout for a fetch. A tag lags its record by at most a second, so a newer tag has arrived by
 * then.
 */
const answerMs = 1500;
/** The timeout for dialling the owner. */
const dialMs = 5000;
/** The maximum number of fetches for one value of a tag. */
const maxAttempts = 4;
/** The initial and the maximum pause between fetches of one node's record. */
const firstPauseMs = 2000;
const maxPauseMs = 300_000;

interface DirectoryGossipDependencies {
  readonly host: Host;
  readonly peers: Peers;
  readonly directory: Directory;
  readonly exchange: DirectoryExchange;
  /** Members of other clusters are ignored. */
  readonly cluster: string;
}

/** One member's tag, and the state of fetching its record. */
interface MemberTag {
  tag: string;
  /** True once this value needs no more fetches. */
  settled: boolean;
  /** True while a fetch is scheduled, queued or running. */
  planned: boolean;
  attempts: number;
  pauseMs: number;
  notBeforeMs: number;
}

/** Detects stale directory records from the hash that each member gossips as a tag. */
export class DirectoryGossip implements GossipTag, Disposable {
  readonly name = servicesTag;
  /** The number of fetches since the node started. */
  fetches = 0;
  readonly #deps: DirectoryGossipDependencies;
  readonly #tags = new Map<string, MemberTag>();
  /** The timers of the scheduled fetches, one per node. */
  readonly #due = new Map<string, Timer>();
  /** Nodes whose fetch is due, and waits for a free slot. */
  readonly #waiting: string[] = [];
  /** The callbacks of fetches that wait for their record. */
  readonly #watchers = new Set<() => void>();
  readonly #listeners = new Set<() => void>();
  readonly #ended = new AbortController();
  #running = 0;
  #lastValue: string | undefined;

  constructor(deps: DirectoryGossipDependencies) {
    this.#deps = deps;
  }

  value(): string | undefined {
    const { directory } = this.#deps;
    return directory.hash(directory.own.node) || undefined;
  }

  onChange(changed: () => void): Disposable {
    const listener = () => changed();
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  /** Handles a member that joined, changed or left. */
  heard({ id, state, tags, node }: Member): void {
    if (!this.#deps.exchange.usesLinks) return;
    if (id === this.#deps.directory.own.node || this.#ended.signal.aborted) return;
    if (node?.cluster !== this.#deps.cluster || state === "dead" || state === "left") {
      return this.forget(id);
    }
    const tag = tags[servicesTag] ?? "";
    let told = this.#tags.get(id);
    if (told === undefined) {
      if (tag === "" || this.#tags.size >= maxMembers) return;
      told = {
        tag,
        settled: false,
        planned: false,
        attempts: 0,
        pauseMs: firstPauseMs,
        notBeforeMs: 0,
      };
      this.#tags.set(id, told);
    } else if (told.tag !== tag) {
      told.tag = tag;
      told.settled = false;
      told.attempts = 0;
    }
    this.#notifyWatchers();
    this.#plan(id, told);
  }

  /** Stops tracking a member. */
  forget(id: string): void {
    this.#tags.delete(id);
    this.#due.get(id)?.[Symbol.dispose]();
    this.#due.delete(id);
    const at = this.#waiting.indexOf(id);
    if (at >= 0) this.#waiting.splice(at, 1);
    this.#notifyWatchers();
  }

  /** Handles a change of a node's record in the directory. */
  recordChanged(node: string): void {
    if (node !== this.#deps.directory.own.node) return this.#notifyWatchers();
    const value = this.value();
    if (value === this.#lastValue) return;
    this.#lastValue = value;
    for (const listener of [...this.#listeners]) listener();
  }

  [Symbol.dispose](): void {
    this.#ended.abort();
    this.#notifyWatchers();
    for (const timer of this.#due.values()) timer[Symbol.dispose]();
    this.#due.clear();
    this.#waiting.length = 0;
    this.#listeners.clear();
  }

  /** Returns a node's tag if it differs from the stored record and is still worth fetching. */
  #wanted(id: string): MemberTag | undefined {
    const told = this.#tags.get(id);
    if (told === undefined || told.settled) return undefined;
    return this.#deps.directory.hash(id) === told.tag ? undefined : told;
  }

  #plan(id: string, told: MemberTag): void {
    if (told.planned || this.#wanted(id) === undefined) return;
    told.planned = true;
    const { host } = this.#deps;
    const spreadMs = Math.min(maxSpreadMs, spreadPerMemberMs * this.#tags.size);
    const delayMs = leastDelayMs + host.random() * spreadMs;
    const waitMs = Math.max(delayMs, told.notBeforeMs - host.now());
    this.#due.set(
      id,
      host.after(waitMs, () => {
        this.#due.delete(id);
        this.#waiting.push(id);
        this.#next();
      }),
    );
  }

  #next(): void {
    while (this.#running < maxFetches && this.#waiting.length > 0) {
      const id = this.#waiting.shift()!;
      const told = this.#tags.get(id);
      if (told === undefined) continue;
      this.#running++;
      void this.#fetch(id, told).finally(() => {
        this.#running--;
        told.planned = false;
        if (this.#tags.get(id) === told && !this.#ended.signal.aborted) this.#plan(id, told);
        this.#next();
      });
    }
  }

  /** Fetches one record. Never rejects. */
  async #fetch(id: string, told: MemberTag): Promise<void> {
    if (this.#wanted(id) === undefined) return;
    const { host, directory, peers } = this.#deps;
    const { tag } = told;
    this.fetches++;
    told.attempts++;
    // In a large cluster a linked node's silence mostly means overload, and a dial from every
    // member to every newcomer would add to it.
    const mayDial = told.attempts === maxAttempts || this.#tags.size < smallClusterNodes ||
      peers.links().length === 0;
    const spoke = await this.#askLinked(id) || mayDial && await this.#dialOwner(id);
    const came = directory.hash(id) === told.tag;
    told.pauseMs = came ? firstPauseMs : Math.min(2 * told.pauseMs, maxPauseMs);
    told.notBeforeMs = host.now() + told.pauseMs;
    // If the owner answered with a different record, the tag is stale or forged.
    if (told.tag === tag && !came) told.settled = spoke || told.attempts >= maxAttempts;
  }

  /**
   * Asks the owner if it is linked, or else a random linked node. Returns true if there is no need
   * to dial the owner.
   */
  async #askLinked(id: string): Promise<boolean> {
    const { host, peers, exchange, directory } = this.#deps;
    const owner = peers.link(id);
    const links = peers.links();
    const link = owner ?? links[Math.floor(host.random() * links.length)];
    if (link === undefined) return false;
    for (const key of directory.keysOf(id)) exchange.ask(link, key);
    return await this.#comes(id) || owner !== undefined;
  }

  /**
   * Dials the owner, because a new link synchronizes both ends' records. Returns true if the owner
   * was reached.
   */
  async #dialOwner(id: string): Promise<boolean> {
    const { host, peers } = this.#deps;
    const { signal } = this.#ended;
    try {
      await peers.connect(id, { signal, timeoutMs: dialMs });
    } catch (error) {
      host.log.debug("Failed to fetch a member's services.", {
        node: id,
        reason: textOf(error),
      });
      return false;
    }
    await this.#comes(id);
    return true;
  }

  /**
   * Resolves with true when a node's record matches its tag or is no longer wanted, and with false
   * on timeout.
   */
  #comes(id: string): Promise<boolean> {
    const { host } = this.#deps;
    const fulfilled = () => this.#ended.signal.aborted || this.#wanted(id) === undefined;
    if (fulfilled()) return Promise.resolve(true);
    return new Promise((resolve) => {
      const finish = (came: boolean) => {
        timer[Symbol.dispose]();
        this.#watchers.delete(look);
        resolve(came);
      };
      const look = () => {
        if (fulfilled()) finish(true);
      };
      const timer = host.after(answerMs, () => finish(false));
      this.#watchers.add(look);
    });
  }

  #notifyWatchers(): void {
    for (const look of [...this.#watchers]) look();
  }
}
