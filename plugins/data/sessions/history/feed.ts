/**
 * The running part of a consumer: reads the change feed of every shard, and calls the handler with
 * one batch at a time.
 *
 * A feed lasts for one listing, which is a snapshot of all sessions followed by their changes. It
 * runs three kinds of loop:
 * - one reader per shard long-polls for a page, and waits until the handler has completed it;
 * - the deliverer forms batches from the waiting pages, and runs the handler;
 * - the announcer calls `onListed` or `onResumed` once the snapshot of every shard is complete.
 *   That call is the announcement. It runs between two batches.
 *
 * Failures are handled in three ways:
 * - A failed batch is bisected until a part succeeds, or one change fails alone. Only that change's
 *   shard is _blocked_ then, until the change succeeds or its key is set aside.
 * - A key that is set aside is skipped, and retried later with its current state.
 * - A loss is a process that died during a callback. Each shard stores a count of them. After a
 *   few, its changes are suspects, and run one at a time in a slot that isolates them. After more,
 *   the shard is parked: it delivers nothing until an operator retries it.
 *
 * Shard 0 also stores what concerns the whole feed: its failure, and the announcement's losses.
 */
import {
  backOff,
  codeOf,
  Condition,
  type Consumer,
  type FollowContext,
  type Host,
  keyProblem,
  MycnetError,
  parseDuration,
  raceTimeout,
  type SessionDefinition,
  statedReason,
} from "../../../../core/mod.ts";
import type { Suspects } from "../../../shared/calls/suspects.ts";
import type { ShardClaims } from "./claims.ts";
import { type FeedItem, itemsOf } from "./feed_items.ts";
import { FeedLosses, type LossCounts } from "./feed_losses.ts";
import { FeedShard } from "./feed_shard.ts";
import {
  addCommand,
  type Failure,
  howToRetry,
  isOutage,
  keepsDeleted,
  listCommand,
  parkedError,
  stoppedFor,
  textOfFailure,
} from "./problems.ts";
import {
  type ConsumerClaim,
  type ConsumerProgress,
  type FeedPage,
  type HistoryShards,
  pageRows,
} from "./requests.ts";

/** The pauses of a consumer that fails. */
export const retries = { initial: 100, cap: 15_000, least: 0.5 };
/** After so many retries, which take about a minute, a node lets another run the consumer. */
export const maxRetries = 12;
/**
 * A node also lets another run the consumer once a single change has failed for this long, in ms.
 */
const maxBlockedMs = 60_000;
/** The pauses after a failed batch. They are short, because all shards wait for them. */
const batchRetries = { ...retries, cap: 1000 };
const defaultTimeout = "30m";
/** How often a consumer that a restart holds back checks whether it may go on, in ms. */
const heldCheckMs = 250;
/** The size of the pages of all shards together, and of a batch, in bytes. */
const roundBytes = 4 * 1024 * 1024;
const maxBatchChanges = 1000;
/** After a failure, each successful batch lets the next be larger by this factor. */
const batchGrowth = 1.25;

/** The dependencies of {@linkcode Feed}. */
export interface FeedDependencies {
  readonly host: Host;
  readonly definition: SessionDefinition;
  readonly consumer: Consumer;
  readonly claim: ConsumerClaim;
  readonly shards: HistoryShards;
  readonly claims: ShardClaims;
  readonly suspects: Suspects;
  /** Ends the feed and its requests. */
  readonly signal: AbortSignal;
  /** True if this feed has begun the listing, and false if it continues stored progress. */
  readonly isFromStart: boolean;
  /** The counts of losses with which this process has ended its previous feed. */
  readonly knownLosses: LossCounts;
  readonly clusterId: FollowContext["clusterId"];
  /** False if a callback with this timeout would prolong the wait of a restart. */
  mayStart(timeoutMs: number): boolean;
  /** Aborts the signal, and has a new listing start. */
  restart(): void;
  /** Aborts the signal, and lets the next candidate run the consumer. */
  resign(): void;
  onFailure(failure: Failure): void;
  onSetAside(key: string, cause: unknown): void;
}

/** What a failure is about: `readingOf` or `nextChangeOf` a shard, a batch, or the announcement. */
type Subject = number | FeedShard | "handler" | "announcement";
/** The subject for claiming or reading a shard. */
const readingOf = (shard: FeedShard): number => shard.number;
/** The subject for a shard's next change, which has failed alone or is parked. */
const nextChangeOf = (shard: FeedShard): FeedShard => shard;

/**
 * True if a request has failed for this node's rights or code, so that another node may succeed.
 */
export function isFaultOfNode(error: unknown): boolean {
  return codeOf(error) === "permission_denied" || statedReason(error) === "newer_state";
}

/** Returns how long a consumer's callback may take, in ms. */
function timeoutMsOf(consumer: Consumer): number {
  return parseDuration(consumer.timeout ?? defaultTimeout);
}

/** Returns the size of a page if so many shards share `roundBytes`. None gets over an eighth. */
function pageBytesAmong(shardCount: number): number {
  return Math.ceil(roundBytes / Math.max(8, shardCount));
}

/** One listing of a consumer on one node. A shard that is down delays no other. */
export class Feed {
  readonly shards: readonly FeedShard[];
  /** Settles when the last callback has, which may be long after its timeout. */
  lastCallback: Promise<unknown> = Promise.resolve();
  /** While a callback runs: the time of its timeout. */
  busyUntilMs: number | undefined;
  readonly #dependencies: FeedDependencies;
  /** The shards whose pages wait for the handler, the oldest first. */
  readonly #pending = new Set<FeedShard>();
  /** Signals new work to the deliverer and the announcer. */
  readonly #arrivals = new Condition();
  /** Signals that the deliverer has finished a batch or the announcement. */
  readonly #releases = new Condition();
  /** The shards whose last page was full. They share `roundBytes`, since the others need little. */
  readonly #backlogged = new Set<FeedShard>();
  readonly #failures = new Map<Subject, Failure>();
  /** The size of the next batch. */
  #batchChanges = maxBatchChanges;
  /** The number of batches that have failed in a row. */
  #failedBatches = 0;
  /** True once `onListed` has succeeded for this listing, on any node. */
  #isListed = false;
  /**
   * A consumer that has missed deletions and has no `onListed` cannot remove those sessions from
   * its copy. That is `reported` in health. It is `stopped` if its listing is unfinished, because
   * its copy would look complete afterwards.
   */
  #missedDeletions: "none" | "reported" | "stopped" = "none";
  /** The phase of this node's announcement. While it is `offered`, the deliverer runs it next. */
  #announcement: "wanted" | "offered" | "done" = "wanted";
  readonly #announcementLosses = new FeedLosses();
  /** With `#reportCount`, orders this feed's reports of progress. See `ConsumerProgress.report`. */
  #firstReportMs: number | undefined;
  #reportCount = 0;

  constructor(dependencies: FeedDependencies) {
    this.#dependencies = dependencies;
    this.shards = dependencies.shards.all.map((it) => new FeedShard(dependencies.host, it));
  }

  /** Why the consumer is held up or incomplete at the moment. */
  get failure(): string | undefined {
    const [first] = this.#failures.values();
    if (first !== undefined) return textOfFailure(first);
    const count = this.shards.reduce((sum, it) => sum + it.setAside.size, 0);
    const { definition, consumer } = this.#dependencies;
    if (this.#missedDeletions === "stopped") {
      return stoppedFor(keepsDeleted(definition.name, consumer.name));
    }
    if (count === 0) {
      if (this.#missedDeletions === "none") return undefined;
      return keepsDeleted(definition.name, consumer.name);
    }
    return `${count === 1 ? "1 key is" : `${count} keys are`} set aside; ` +
      `see ${listCommand(definition.name, consumer.name)}`;
  }

  /** How to get past a key that fails alone, if one does. It does not name the key. */
  get remedy(): string | undefined {
    const shard = this.shards.find((it) =>
      this.#failures.get(nextChangeOf(it))?.blame !== undefined
    );
    return shard && this.#remedyFor(shard);
  }

  /** True if it has no failure besides keys that are set aside. */
  get isFlowing(): boolean {
    return this.#failures.size === 0;
  }

  /**
   * Runs until the signal has aborted and the handler has returned or timed out. It never rejects.
   */
  async run(): Promise<void> {
    const readers = this.shards.map((it) =>
      this.#repeatUntilEnd(
        readingOf(it),
        () => it.cursor === undefined ? this.#claim(it) : this.#readPage(it),
      )
    );
    const handler = this.#repeatUntilEnd("handler", () => this.#deliver());
    await Promise.allSettled([handler, this.#offerAnnouncement(), ...readers]);
  }

  /** The losses that this process knows of, for its next listing. */
  get lossCounts(): LossCounts {
    const counts = new Map(this.#dependencies.knownLosses);
    for (const shard of this.shards.filter((it) => it.cursor !== undefined)) {
      counts.set(shard.number, shard.losses.count);
      if (shard.number === 0) counts.set("announcement", this.#announcementLosses.count);
    }
    return counts;
  }

  /**
   * Returns the progress that a claimed shard should store. Shard 0 also stores the feed's failure.
   */
  progressOf(shard: FeedShard): ConsumerClaim & ConsumerProgress {
    this.#firstReportMs ??= this.#dependencies.host.now();
    this.#reportCount++;
    return {
      ...this.#dependencies.claim,
      report: [this.#firstReportMs, this.#reportCount],
      listing: this.#dependencies.claims.listing,
      cursor: shard.cursor!,
      handled: shard.handled,
      isListed: this.#isListed,
      failure: shard.number === 0 ? this.failure : undefined,
      setAside: shard.setAside.stored,
      redelivered: shard.redelivered,
      batchChanges: this.#batchChanges,
      losses: shard.losses.stored,
      announcementLosses: shard.number === 0 ? this.#announcementLosses.stored : undefined,
      suspectKey: shard.losses.stored === undefined ? undefined : shard.suspectKey,
      unparked: shard.unparked,
    };
  }

  /**
   * Takes a shard over, and continues from its stored progress. Another listing means a restart.
   */
  async #claim(shard: FeedShard): Promise<void> {
    const { claims, consumer, isFromStart, knownLosses, restart } = this.#dependencies;
    const progress = await claims.progressIn(shard.number);
    if (progress?.listing !== claims.listing) return restart();
    shard.resume(progress);
    // A takeover may follow a crash that nothing has recorded, so it counts as one loss.
    const assumedLosses = isFromStart ? undefined : 1;
    const { losses = assumedLosses, announcementLosses = assumedLosses } = progress;
    shard.losses.resume(losses, knownLosses.get(shard.number));
    if (shard.number === 0) {
      this.#announcementLosses.resume(announcementLosses, knownLosses.get("announcement"));
    }
    this.#batchChanges = Math.min(this.#batchChanges, progress.batchChanges ?? Infinity);
    this.#isListed ||= progress.isListed;
    if (progress.mayKeepDeleted && consumer.onListed === undefined) {
      if (!progress.isListed) this.#missedDeletions = "stopped";
      else if (this.#missedDeletions === "none") this.#missedDeletions = "reported";
    }
    this.#clearFailure(readingOf(shard));
    this.#arrivals.changed();
  }

  /** Reads a page, and waits until it is handled or has to be read again. */
  async #readPage(shard: FeedShard): Promise<void> {
    const { host, shards, signal, restart } = this.#dependencies;
    if (shard.blocked !== undefined) await backOff(host, retries, shard.blocked.failures, signal);
    if (shard.mustStore) await this.#storeProgress(shard);
    const input = this.#pageRequestOf(shard);
    const page = await shards.ask(shard.number, "readChanges", input);
    // The history no longer has the changes after the cursor, or the consumer was dropped.
    if (page === null) return restart();
    // A consumer that is stopped for missed deletions keeps polling, because the answer says when
    // an operator has dropped it.
    if (this.#missedDeletions === "stopped") {
      this.#clearFailure(readingOf(shard));
      this.#reportToShardZero();
      return await this.#longestPause();
    }
    shard.unconfirmed.clear();
    const items = await itemsOf(this.#dependencies, shard.number, input.cursor, page);
    this.#clearFailure(readingOf(shard));
    this.#noteBacklog(shard, items);
    this.#applyOperatorRequests(shard, page);
    shard.startPage(items, page.cursor);
    if (shard.losses.isParked) return await this.#park(shard);
    if (shard.blocked === undefined) this.#clearFailure(nextChangeOf(shard));
    const hasCaughtUp = !this.#backlogged.has(shard) && items.length < pageRows;
    this.#arrivals.changed();
    while (shard.items.length > 0) await this.#handOver(shard);
    if (shard.hasEndedPage) shard.losses.endPage(hasCaughtUp);
  }

  #pageRequestOf(shard: FeedShard) {
    const sharers = this.#backlogged.has(shard) ? this.#backlogged.size : this.shards.length;
    const maxBytes = pageBytesAmong(sharers);
    const { due: retry, nextDueInMs: waitMs } = shard.setAside;
    // A blocking change may be waiting for a key that is set aside, so the retries overtake it.
    const retriesFirst = shard.blocked !== undefined;
    return { ...this.progressOf(shard), maxBytes, retry, retriesFirst, waitMs };
  }

  #noteBacklog(shard: FeedShard, page: readonly FeedItem[]): void {
    const bytes = page.reduce((sum, it) => sum + it.bytes, 0);
    if (bytes >= pageBytesAmong(this.shards.length)) this.#backlogged.add(shard);
    else this.#backlogged.delete(shard);
  }

  #longestPause(): Promise<void> {
    return backOff(this.#dependencies.host, retries, maxRetries, this.#dependencies.signal);
  }

  #applyOperatorRequests(shard: FeedShard, { toSetAside, toUnpark }: FeedPage): void {
    if (toSetAside !== undefined && !shard.setAside.isFull) {
      this.#setAside(shard, toSetAside, "an operator has set it aside");
      if (toSetAside === shard.suspectKey) shard.losses.unpark();
    }
    if (toUnpark === undefined) return;
    // The shard stores this before the attempt starts, so a crash does not repeat the operator's
    // retry.
    shard.unparked = toUnpark;
    shard.losses.unpark();
    if (shard.number === 0) this.#announcementLosses.unpark();
  }

  /** Offers a shard's page to the handler, or only its next change if that is a suspect. */
  #handOver(shard: FeedShard): Promise<void> {
    shard.suspectKey = shard.items[0].change.key;
    return this.#countLosses(shard.losses, shard, () => {
      this.#pending.add(shard);
      this.#arrivals.changed();
      return this.#releases.until(() => !this.#pending.has(shard), this.#dependencies.signal);
    });
  }

  /**
   * Runs `offer`, which hands work to the deliverer, so that a crash meanwhile counts as a loss.
   * A dead process cannot count, so the raised count is stored first, and lowered afterwards.
   * @param shard the shard that stores the count.
   */
  async #countLosses(
    losses: FeedLosses,
    shard: FeedShard,
    offer: () => Promise<unknown>,
  ): Promise<void> {
    const { definition, consumer, suspects, signal } = this.#dependencies;
    signal.throwIfAborted();
    using slot = losses.isolation && await suspects.acquire(losses.isolation, signal);
    try {
      if (losses.isWatched) {
        losses.start();
        await this.#storeProgress(shard);
      }
      const label = `the consumer "${consumer.name}" of "${definition.name}"`;
      await (slot === undefined ? offer() : slot.run({ label }, offer));
    } finally {
      losses.stop();
    }
    if (slot === undefined) return;
    signal.throwIfAborted();
    losses.survived();
    await this.#storeProgress(shard);
  }

  /** Reports the change that keeps killing the process, and waits before the next read. */
  async #park(shard: FeedShard): Promise<void> {
    const key = shard.suspectKey;
    const blame = key === undefined ? undefined : { key, remedy: this.#remedyFor(shard, key) };
    this.#noteFailure(nextChangeOf(shard), parkedError("at this change"), blame);
    shard.dropPage();
    await this.#longestPause();
  }

  /** Returns once a shard has stored its progress. */
  async #storeProgress(shard: FeedShard): Promise<void> {
    const { shards, signal, restart } = this.#dependencies;
    const canContinue = await shards.ask(shard.number, "acknowledge", this.progressOf(shard));
    if (!canContinue) restart();
    signal.throwIfAborted();
    shard.mustStore = false;
  }

  /**
   * The announcer's loop. It offers the announcement once every shard is listed, and again after
   * each failure, while changes go on. The deliverer must not wait for the slot that isolates a
   * suspect, since a shard may hold that slot until its change is delivered. So this loop waits for
   * it.
   */
  async #offerAnnouncement(): Promise<void> {
    const { host, definition, consumer, signal, resign } = this.#dependencies;
    const hasEndedSnapshot = ({ cursor }: FeedShard) =>
      cursor !== undefined && cursor.listedKey === undefined;
    await this.#arrivals.until(() => this.shards.every(hasEndedSnapshot), signal);
    const losses = this.#announcementLosses;
    if (consumer[this.#callbackName] === undefined) losses.unwatch();
    if (losses.isParked) {
      const remedy = `Deploy a fixed callback, and ${howToRetry(definition.name, consumer.name)}.`;
      this.#noteFailure("announcement", parkedError(`in ${this.#callbackName}`, remedy));
      await this.#arrivals.until(() => !losses.isParked, signal);
    }
    const offer = (): Promise<void> => {
      this.#announcement = "offered";
      this.#arrivals.changed();
      return this.#releases.until(() => this.#announcement !== "offered", signal);
    };
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        await this.#countLosses(losses, this.shards[0], offer);
      } catch (error) {
        if (!signal.aborted) this.#noteFailure("announcement", error);
      }
      if (this.#announcement === "done") break;
      if (failures >= maxRetries) resign();
      await backOff(host, retries, failures, signal);
    }
    if (signal.aborted) return;
    losses.unwatch();
    this.#failures.delete("announcement");
    this.#reportToShardZero();
  }

  get #callbackName(): "onListed" | "onResumed" {
    return this.#isListed ? "onResumed" : "onListed";
  }

  /** Runs the announcement, which tells the consumer that every shard is listed. */
  async #announce(): Promise<void> {
    const { consumer, signal } = this.#dependencies;
    const callback = consumer[this.#callbackName];
    try {
      const refusals = new Map<string, unknown>();
      await this.#runCallback(
        () => callback?.(this.#contextOf(undefined, refusals)),
        (error) => this.#noteFailure("announcement", error),
      ).finally(() => this.#setAsideUnlisted(refusals));
      // The keys that it has set aside must be stored first: after the listing, nothing brings them
      // up.
      await Promise.all(
        this.shards.filter((it) => it.mustStore).map((it) => this.#storeProgress(it)),
      );
      this.#isListed = true;
      this.#announcement = "done";
    } catch (error) {
      if (!signal.aborted) this.#noteFailure("announcement", error);
      this.#announcement = "wanted";
    }
    this.#releases.changed();
  }

  /** Sets aside the keys that the announcement has refused. */
  #setAsideUnlisted(refusals: ReadonlyMap<string, unknown>): void {
    for (const [key, cause] of refusals) {
      const shard = this.shards[this.#dependencies.shards.shardOf(key)];
      // An operator may have taken the last place meanwhile.
      shard.setAside.checkRoom([key], cause);
      this.#setAside(shard, key, cause);
      shard.mustStore = true;
    }
  }

  /** One turn of the deliverer: runs the announcement, or the handler on the next batch. */
  async #deliver(): Promise<void> {
    const { host, consumer, signal, mayStart } = this.#dependencies;
    const isOffered = () => this.#announcement === "offered";
    await this.#arrivals.until(() => this.#pending.size > 0 || isOffered(), signal);
    if (!mayStart(timeoutMsOf(consumer))) return await host.sleep(heldCheckMs, signal);
    if (isOffered()) return await this.#announce();
    const batch = this.#nextBatch();
    try {
      await this.#runHandler(batch);
      this.#failedBatches = 0;
      this.#batchChanges = Math.min(maxBatchChanges, Math.ceil(this.#batchChanges * batchGrowth));
    } catch (error) {
      if (signal.aborted) return;
      this.#noteFailedBatch(batch, error);
      const earlierFailures = this.#failedBatches++;
      await backOff(host, batchRetries, earlierFailures, signal);
    }
    this.#releaseReaders(batch);
  }

  /** A reader resumes when its page is done, or after each change that runs in isolation. */
  #releaseReaders(batch: readonly FeedItem[]): void {
    for (const shard of this.#pending) {
      const wasSuspect = shard.losses.isolation !== undefined &&
        shard.number === batch[0].change.shard;
      if (wasSuspect || shard.items.length === 0) this.#pending.delete(shard);
    }
    this.#releases.changed();
    this.#arrivals.changed(); // The batch may have ended the listing.
  }

  /**
   * Takes changes from the waiting pages, oldest first. One that must run alone is left for later.
   */
  #nextBatch(): FeedItem[] {
    const batch: FeedItem[] = [];
    let bytes = 0;
    for (const shard of this.#pending) {
      for (const item of shard.items) {
        if (shard.needsOwnBatch(item)) {
          if (batch.length === 0) return [item];
          break;
        }
        batch.push(item);
        bytes += item.bytes;
        if (batch.length >= this.#batchChanges || bytes >= roundBytes) return batch;
      }
    }
    return batch;
  }

  /**
   * Runs the handler, and moves past the batch if it succeeds. An item with a `problem`, whose
   * state cannot be migrated, comes alone, and its key is set aside without the handler.
   */
  async #runHandler(batch: readonly FeedItem[]): Promise<void> {
    const [{ change: first, problem }] = batch;
    const refusals = new Map<string, unknown>();
    const context = this.#contextOf(batch, refusals);
    if (problem === undefined) {
      const changes = batch.map((it) => it.change);
      for (const { key, shard } of changes) this.shards[shard].unconfirmed.add(key);
      await this.#runCallback(
        () => this.#dependencies.consumer.handler(changes, context),
        (error) => this.#noteFailedBatch(batch, error),
      );
    } else {
      context.setAside(first.key, problem);
    }
    this.#movePast(batch, refusals);
  }

  /** Completes a batch. Its refused keys are set aside, and its other keys are reinstated. */
  #movePast(batch: readonly FeedItem[], refusals: ReadonlyMap<string, unknown>): void {
    const [{ problem, aheadTo }] = batch;
    for (const [shard, items] of this.#byShard(batch)) {
      for (const key of new Set(items.map((it) => it.change.key))) {
        if (refusals.has(key)) this.#setAside(shard, key, refusals.get(key));
        else if (shard.setAside.has(key)) this.#reinstate(shard, key, aheadTo);
      }
      if (problem === undefined) shard.handled += items.length;
      shard.complete(items.length);
      if (problem !== undefined) shard.storeBeforeNextItem();
      if (shard.blocked === undefined) this.#clearFailure(nextChangeOf(shard));
    }
    this.#clearFailure("handler");
  }

  #byShard(batch: readonly FeedItem[]): Map<FeedShard, FeedItem[]> {
    return Map.groupBy(batch, (it) => this.shards[it.change.shard]);
  }

  /**
   * Returns the context that a callback gets.
   * @param batch undefined for the announcement, which may set any key aside.
   * @param refusals collects the keys that the callback sets aside, with their causes.
   */
  #contextOf(
    batch: readonly FeedItem[] | undefined,
    refusals: Map<string, unknown>,
  ): FollowContext {
    const { claim: { epoch }, claims: { listing }, shards } = this.#dependencies;
    const { signal, isFromStart, restart, clusterId } = this.#dependencies;
    const handled: FollowContext["handled"] = () => ({
      counts: this.shards.map((it) => it.handled),
      isListed: this.#isListed,
      setAside: this.shards.flatMap((it) => it.setAside.keys),
    });
    const setAside: FollowContext["setAside"] = (key, cause) => {
      const isForeign = batch !== undefined && !batch.some((it) => it.change.key === key);
      if (isForeign) {
        const message = `setAside: the key ${JSON.stringify(key)} is not in this batch`;
        throw new MycnetError("invalid_argument", message);
      }
      const problem = batch === undefined ? keyProblem(key) : undefined;
      if (problem !== undefined) throw new MycnetError("invalid_argument", `setAside: ${problem}`);
      const shard = shards.shardOf(key);
      const keys = [...new Set(refusals.keys()).add(key)];
      const ofShard = keys.filter((it) => shards.shardOf(it) === shard);
      this.shards[shard].setAside.checkRoom(ofShard, cause);
      refusals.set(key, cause);
    };
    return { listing, isFromStart, epoch, signal, restart, clusterId, handled, setAside };
  }

  /**
   * Halves the next batch, or if one change has failed alone, delays its key or blocks its shard.
   */
  #noteFailedBatch(batch: readonly FeedItem[], error: unknown): void {
    const { key, shard: number } = batch[0].change;
    const shard = this.shards[number];
    if (batch.length > 1) {
      this.#batchChanges = Math.ceil(batch.length / 2);
      this.#noteFailure("handler", error);
    } else if (shard.setAside.has(key)) {
      this.#setAside(shard, key, error);
      shard.complete(1);
      // If the shard is blocked, its page is kept, so that the blocking change follows the retries.
      if (shard.blocked !== undefined) return;
    } else {
      this.#block(shard, key, error);
    }
    // A failed batch is not repeated from memory: its pages are read again.
    for (const it of this.#byShard(batch).keys()) it.dropPage();
  }

  /** Blocks a shard at a change that has failed alone. If that lasts, this node resigns. */
  #block(shard: FeedShard, key: string, error: unknown): void {
    const { host, resign } = this.#dependencies;
    shard.blocked ??= { sinceMs: host.now(), failures: 0 };
    shard.blocked.failures++;
    this.#failures.delete("handler");
    const blame = isOutage(error) ? undefined : { key, remedy: this.#remedyFor(shard, key) };
    this.#noteFailure(nextChangeOf(shard), error, blame);
    if (host.now() - shard.blocked.sinceMs >= maxBlockedMs) resign();
  }

  #remedyFor(shard: FeedShard, key?: string): string {
    const { definition: { name: type }, consumer: { name } } = this.#dependencies;
    if (shard.losses.isParked) {
      return `Deploy a fixed handler and ${howToRetry(type, name)}, ` +
        `or repair the session and run ${addCommand(type, name, key)}`;
    }
    return shard.setAside.isFull
      ? `To make room for the key, fix one of those in ${listCommand(type, name)}`
      : `To go past the key, run ${addCommand(type, name, key)}`;
  }

  #setAside(shard: FeedShard, key: string, cause: unknown): void {
    const isNew = !shard.setAside.has(key);
    shard.setAside.add(key, cause);
    this.#dependencies.onSetAside(key, cause);
    if (isNew) this.#reportToShardZero();
  }

  #reinstate(shard: FeedShard, key: string, aheadTo: number | undefined): void {
    shard.reinstate(key, aheadTo);
    this.#reportToShardZero();
  }

  /** Runs the handler or the announcement. At its timeout, this node gives the consumer up. */
  async #runCallback(callback: () => unknown, onTimeout: (error: Error) => void): Promise<void> {
    const { host, consumer, signal, resign } = this.#dependencies;
    const timeoutMs = timeoutMsOf(consumer);
    const result = Promise.resolve(callback());
    this.busyUntilMs = host.now() + timeoutMs;
    this.lastCallback = result.catch(() => {});
    await raceTimeout(host, timeoutMs, result, () => {
      const message = `the consumer has not returned within its timeout of ${timeoutMs} ms`;
      const remedy = "Give its own requests a timeout, or raise `timeout` of node.follow.";
      onTimeout(new MycnetError("timeout", message, { remedy }));
      // The callback may still write, so its retry needs a higher epoch to fence it off.
      resign();
    }).finally(() => this.busyUntilMs = undefined);
    // A callback that has seen the signal may have returned before its work was done.
    signal.throwIfAborted();
  }

  /** Repeats a step until the feed has ended, with a pause after each failure. */
  async #repeatUntilEnd(subject: Subject, step: () => Promise<void>): Promise<void> {
    const { host, signal, resign } = this.#dependencies;
    let retried = 0;
    while (!signal.aborted) {
      try {
        await step();
      } catch (error) {
        if (signal.aborted) return;
        retried = this.#failures.has(subject) ? retried + 1 : 0;
        this.#noteFailure(subject, error);
        if (retried >= maxRetries && isFaultOfNode(error)) resign();
        await backOff(host, retries, retried, signal);
      }
    }
  }

  #noteFailure(subject: Subject, error: unknown, blame?: Failure["blame"]): void {
    this.#failures.set(subject, { error, blame });
    this.#dependencies.onFailure({ error, blame });
    this.#reportToShardZero();
  }

  #clearFailure(subject: Subject): void {
    if (this.#failures.delete(subject)) this.#reportToShardZero();
  }

  /**
   * Sends the progress and the failure to shard 0 at once. If that fails, its next read sends them.
   */
  #reportToShardZero(): void {
    const { shards, restart } = this.#dependencies;
    const [first] = this.shards;
    if (first.cursor === undefined) return;
    shards.ask(0, "acknowledge", this.progressOf(first)).then((canContinueListing) => {
      if (!canContinueListing) restart();
    }, () => {});
  }
}
