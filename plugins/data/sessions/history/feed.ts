/** Reads all shards for one listing of a consumer, and hands their changes over one batch at a time. */
import { viewRecord } from "@mycnet/protocols/sessions";
import {
  backOff,
  codeOf,
  Condition,
  type Consumer,
  type FollowContext,
  type Host,
  MycnetError,
  parseDuration,
  raceTimeout,
  type SessionChange,
  type SessionDefinition,
  statedReason,
  textOf,
} from "../../../../core/mod.ts";
import type { TypeShards } from "../../../shared/backup/shard_requests.ts";
import type {
  ConsumerClaim,
  ConsumerProgress,
  FeedCursor,
  FeedPage,
} from "../../../shared/shards/history_requests.ts";
import type { IndexHosts } from "../indexes/requests.ts";
import type { ShardClaims } from "./claims.ts";
import { viewChange } from "./rows.ts";
import { decodeStates } from "./states.ts";

/** The pauses of a consumer that fails. */
export const retries = { initial: 100, cap: 15_000, least: 0.5 };
/** After so many retries, which take about a minute, a node lets another run the consumer. */
export const maxRetries = 12;
const defaultTimeout = "30m";
/** The size of the pages of all shards together, in bytes. */
const roundBytes = 4 * 1024 * 1024;
/** A batch ends with the page that takes it to this many changes, or to `roundBytes`. */
const batchChanges = 1000;
const maxFailureLength = 500;

/** The dependencies of {@linkcode Feed}. */
export interface FeedDependencies {
  readonly host: Host;
  readonly definition: SessionDefinition;
  readonly consumer: Consumer;
  readonly claim: ConsumerClaim;
  readonly shards: TypeShards & IndexHosts;
  readonly claims: ShardClaims;
  /** Ends the feed and its requests. */
  readonly signal: AbortSignal;
  readonly isFromStart: boolean;
  /** Aborts the signal, and has a new listing start. */
  restart(): void;
  /** Aborts the signal, and lets the next candidate run the consumer. */
  resign(): void;
  onFailure(error: unknown): void;
}

/** A page whose shard waits until it is handled. */
interface PendingPage {
  readonly shard: number;
  readonly cursor: FeedCursor;
  readonly changes: readonly SessionChange<unknown>[];
  readonly bytes: number;
}

/** True if a request has failed for this node's rights or code, so that another node may succeed. */
export function isFaultOfNode(error: unknown): boolean {
  return codeOf(error) === "permission_denied" || statedReason(error) === "newer_state";
}

/** One listing of a consumer on one node. A shard that is down delays no other. */
export class Feed {
  readonly #dependencies: FeedDependencies;
  readonly #context: FollowContext;
  /** Of the shards that have answered their claim. */
  readonly #cursors = new Map<number, FeedCursor>();
  /** See `ConsumerProgress.handled`. */
  readonly #handled: number[];
  readonly #pending = new Set<PendingPage>();
  readonly #arrivals = new Condition();
  readonly #releases = new Condition();
  /** The shards whose last page was full. They share a round's bytes without the quiet ones. */
  readonly #backlogged = new Set<number>();
  /** The last error of each shard that cannot be read, and of the callbacks. */
  readonly #failures = new Map<number | "callback", string>();
  /** The shards whose last page the handler has been given, but has not completed. */
  readonly #unhandled = new Set<number>();
  #isListed = false;
  /** True once this node has called `onListed` or `onResumed`. */
  #isAnnounced = false;

  constructor(dependencies: FeedDependencies) {
    const { claim: { epoch }, claims: { listing }, signal, isFromStart, restart } = dependencies;
    this.#dependencies = dependencies;
    this.#handled = dependencies.shards.all.map(() => 0);
    const handled: FollowContext["handled"] = () => ({
      counts: [...this.#handled],
      isListed: this.#isListed,
    });
    this.#context = { listing, isFromStart, epoch, signal, restart, handled };
  }

  get claimedShards(): number[] {
    return [...this.#cursors.keys()];
  }

  /** Why it is held up at the moment. */
  get failure(): string | undefined {
    return this.#failures.values().next().value;
  }

  /** Runs until the signal has aborted and the handler has returned or timed out. It never rejects. */
  async run(): Promise<void> {
    const readers = this.#dependencies.shards.all.map((it) =>
      this.#repeat(it, () => this.#cursors.has(it) ? this.#read(it) : this.#claim(it))
    );
    await Promise.allSettled([this.#repeat("callback", () => this.#deliver()), ...readers]);
  }

  /** Returns what a claimed shard should store. The first also holds the failure, for operators. */
  progressOf(shard: number): ConsumerClaim & ConsumerProgress {
    return {
      ...this.#dependencies.claim,
      listing: this.#context.listing,
      cursor: this.#cursors.get(shard)!,
      handled: this.#handled[shard],
      isListed: this.#isListed,
      failure: shard === 0 ? this.failure : undefined,
    };
  }

  async #claim(shard: number): Promise<void> {
    const { claims, restart } = this.#dependencies;
    const progress = await claims.progressIn(shard);
    if (progress?.listing !== claims.listing) return restart();
    this.#cursors.set(shard, progress.cursor);
    this.#handled[shard] = progress.handled;
    this.#isListed ||= progress.isListed;
    this.#clearFailure(shard);
    this.#arrivals.changed();
  }

  /** Reads a page, and waits until it is handled or has to be read again. */
  async #read(shard: number): Promise<void> {
    const { shards, signal, restart } = this.#dependencies;
    const shareOf = (readers: number): number => Math.ceil(roundBytes / Math.max(8, readers));
    const evenShare = shareOf(shards.all.length);
    const maxBytes = this.#backlogged.has(shard) ? shareOf(this.#backlogged.size) : evenShare;
    const stored = await shards.ask(shard, "readChanges", { ...this.progressOf(shard), maxBytes });
    if (stored === null) return restart();
    const page = await this.#decode(shard, stored);
    this.#clearFailure(shard);
    if (page.bytes >= evenShare) this.#backlogged.add(shard);
    else this.#backlogged.delete(shard);
    const isIdle = page.changes.length === 0 && this.#cursors.get(shard)!.listedKey === undefined;
    if (isIdle) {
      this.#cursors.set(shard, page.cursor);
      return;
    }
    this.#pending.add(page);
    this.#arrivals.changed();
    await this.#releases.until(() => !this.#pending.has(page), signal);
  }

  async #decode(shard: number, page: FeedPage): Promise<PendingPage> {
    const { host, shards, definition } = this.#dependencies;
    const { cursor } = page;
    const listed = page.records.map(([key, value]) => {
      const after = viewRecord(value);
      const time = after.changedAt ?? host.wallTime();
      return { key, after, time, position: cursor.position, cause: undefined };
    });
    const all = [...page.changes.map(viewChange), ...listed];
    const stored = all.map(({ key, after }) => ({ key, stored: after }));
    const states = await decodeStates(shards, definition, stored);
    const changes = all.map(({ key, time, cause, position }, at) => ({
      key,
      state: states[at],
      time: new Date(time),
      cause,
      shard,
      position,
    }));
    const bytes = [...page.changes, ...page.records].reduce((sum, [, row]) => sum + row.length, 0);
    return { shard, cursor, changes, bytes };
  }

  get #isAnnouncementDue(): boolean {
    return !this.#isAnnounced && this.#cursors.size === this.#handled.length &&
      this.#cursors.values().every((it) => it.listedKey === undefined);
  }

  /** Tells the consumer that every shard is listed. */
  async #announce(): Promise<void> {
    const { onListed, onResumed } = this.#dependencies.consumer;
    const callback = this.#isListed ? onResumed : onListed;
    await this.#runCallback(() => callback?.(this.#context));
    this.#isListed = true;
    this.#isAnnounced = true;
    if (this.#unhandled.size === 0) this.#failures.delete("callback");
    this.#report();
  }

  /** Hands the next batch over. */
  async #deliver(): Promise<void> {
    const { consumer: { handler }, signal } = this.#dependencies;
    await this.#arrivals.until(() => this.#pending.size > 0 || this.#isAnnouncementDue, signal);
    if (this.#isAnnouncementDue) return await this.#announce();
    const pages = this.#nextBatch();
    const changes = pages.flatMap((it) => it.changes);
    for (const { shard } of pages) this.#unhandled.add(shard);
    if (changes.length > 0) await this.#runCallback(() => handler(changes, this.#context));
    for (const page of pages) {
      this.#cursors.set(page.shard, page.cursor);
      this.#handled[page.shard] += page.changes.length;
      this.#unhandled.delete(page.shard);
      this.#pending.delete(page);
    }
    if (this.#unhandled.size === 0) this.#clearFailure("callback");
    this.#releases.changed();
  }

  #nextBatch(): PendingPage[] {
    const pages: PendingPage[] = [];
    let changes = 0;
    let bytes = 0;
    for (const page of this.#pending) {
      pages.push(page);
      changes += page.changes.length;
      bytes += page.bytes;
      if (changes >= batchChanges || bytes >= roundBytes) break;
    }
    return pages;
  }

  async #runCallback(callback: () => unknown): Promise<void> {
    const { host, consumer: { timeout = defaultTimeout }, signal, resign } = this.#dependencies;
    const timeoutMs = parseDuration(timeout);
    await raceTimeout(host, timeoutMs, Promise.resolve(callback()), () => {
      const message = `the consumer has not returned within its timeout of ${timeoutMs} ms`;
      const remedy = "Give its own requests a timeout, or raise `timeout` of node.follow.";
      this.#noteFailure("callback", new MycnetError("timeout", message, { remedy }));
      // It may still write, so its retry needs a higher epoch.
      resign();
    });
    // A callback that has seen the signal may have returned before its work was done.
    signal.throwIfAborted();
  }

  /** Repeats a step until the feed has ended, with a pause after each failure. */
  async #repeat(subject: number | "callback", step: () => Promise<void>): Promise<void> {
    const { host, signal, resign } = this.#dependencies;
    for (let retried = 0; !signal.aborted;) {
      try {
        await step();
      } catch (error) {
        if (signal.aborted) return;
        retried = this.#failures.has(subject) ? retried + 1 : 0;
        this.#noteFailure(subject, error);
        if (retried >= maxRetries && (subject === "callback" || isFaultOfNode(error))) resign();
        await backOff(host, retries, retried, signal);
        if (subject === "callback") this.#readAgain();
      }
    }
  }

  /** Drops the waiting pages: the handler may have changed their states, or an operator erased them. */
  #readAgain(): void {
    this.#pending.clear();
    this.#releases.changed();
  }

  #noteFailure(subject: number | "callback", error: unknown): void {
    this.#failures.set(subject, textOf(error).slice(0, maxFailureLength).toWellFormed());
    this.#dependencies.onFailure(error);
    this.#report();
  }

  #clearFailure(subject: number | "callback"): void {
    if (this.#failures.delete(subject)) this.#report();
  }

  /** Tells the first shard the state at once. If that fails, its next read does. */
  #report(): void {
    const { shards, restart } = this.#dependencies;
    if (!this.#cursors.has(0)) return;
    shards.ask(0, "acknowledge", this.progressOf(0)).then((isKnown) => {
      if (!isKnown) restart();
    }, () => {});
  }
}
