/**
 * The progress of a change feed's consumers in one shard, on its primary.
 *
 * A consumer reports its progress with each poll. The shard keeps the latest report in memory, and
 * stores it about once a second, so that the next node can continue there. Reports with an older
 * epoch are refused. A consumer is outdated if the history lacks changes that follow its cursor. It
 * must then start again with a listing, which is a snapshot of all sessions.
 *
 * The shard also keeps tasks for a consumer until its progress shows them done:
 * - to _redeliver_ the keys that a replaced node may have overwritten with older states;
 * - to set aside a key that keeps failing, as in a dead letter queue;
 * - to _unpark_, that is, to retry a change that has crashed too many processes (its `losses`).
 *
 * An _epoch_ rises each time a node takes the consumer over. A _cursor_ has the position of the
 * last handled change, and during a listing also the last listed key, `listedKey`.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { MycnetError } from "../../../../core/mod.ts";
import { lossLimits } from "../../../shared/calls/suspects.ts";
import type { ConsumerStatus } from "../../../shared/views/application_status.ts";
import { deletionOf } from "../../shards/rows/row_order.ts";
import { maxSetAside, type SetAsideKey } from "./consumer_requests.ts";
import type { ConsumerClaim, ConsumerProgress } from "./requests.ts";
import { consumerRow, consumerRows, viewChange } from "./rows.ts";
import type { ShardHistory } from "./shard_history.ts";

export const maxConsumers = 64;
/** Beyond this many waiting redeliveries, a consumer starts again with a listing. */
const maxRedeliveries = 2048;
/** A reader's progress is stored at most this often, in ms, so that it costs writers little. */
const storeEveryMs = 1000;

/**
 * What operators and replaced nodes have asked of a consumer. It gets these tasks with its next
 * page.
 */
export interface ConsumerTasks {
  /**
   * The keys that a replaced node may have overwritten, in the order in which they are delivered.
   */
  readonly redeliveries?: readonly { readonly id: string; readonly key: string }[] | undefined;
  /** The key that an operator wants set aside. */
  readonly toSetAside?: string | undefined;
  /** The id of an operator's request to retry what is parked. */
  readonly toUnpark?: string | undefined;
}

/** The keys that a consumer may still have although they were deleted. */
export interface UnhandledDeletions {
  readonly name: string;
  readonly keys: readonly string[];
  /** True if there may be more. */
  readonly mayKeepDeleted: boolean;
}

/**
 * The `origin` of a consumer that a resharding has passed on. It is outdated, but has missed
 * nothing.
 */
const inherited = "inherited";
/** The `origin` of a consumer with too many redeliveries. No history has it, so it is outdated. */
const overflowed = "";

interface StoredConsumer extends ConsumerClaim, ConsumerProgress, ConsumerTasks {
  /** The id of the history that its cursor refers to. In any other, it is outdated. */
  readonly origin: string;
  /** The epoch in which its listing began. Releases before 9 do not store it. */
  readonly firstEpoch?: number | undefined;
  /** When its listing has last advanced. */
  readonly listedAt: number;
}

interface KnownConsumer {
  /** The latest report, which may not be stored yet. */
  latest: StoredConsumer;
  stored: StoredConsumer;
  storedAtMs: number;
}

/** The consumers of one shard, on its primary. Writes throw as `Term.append`. */
export class ShardConsumers {
  readonly #history: ShardHistory;
  /** The number of each consumer's latest report, by which an overtaken one is ignored. */
  readonly #reports = new Map<string, ConsumerProgress["report"]>();
  readonly #known = new Map<string, KnownConsumer>();

  constructor(history: ShardHistory) {
    this.#history = history;
    if (history.exists) this.#load();
  }

  get names(): string[] {
    return [...this.#known.keys()];
  }

  #load(): void {
    for (const { value } of this.#history.term.copy.scan(consumerRows)) {
      const stored = decode(value) as StoredConsumer;
      this.#known.set(stored.name, { latest: stored, stored, storedAtMs: -Infinity });
    }
  }

  /** Takes a consumer over. Returns null if it must start again. */
  claim(claim: ConsumerClaim): ConsumerProgress | null {
    const latest = this.#findIfOwner(claim)?.latest;
    if (latest === undefined || this.#isOutdated(latest)) return null;
    const { firstEpoch = latest.epoch } = latest;
    return this.#store({ ...latest, ...claim, firstEpoch, failure: undefined });
  }

  /** Starts a consumer with a listing. @throws `too_large`. */
  start(claim: ConsumerClaim, listing: string): ConsumerProgress {
    const { type, origin, committed } = this.#history;
    const earlier = this.#findIfOwner(claim)?.latest;
    if (earlier === undefined && this.#known.size >= maxConsumers) {
      throw new MycnetError("too_large", `"${type.name}" has ${maxConsumers} consumers already`, {
        remedy: "Drop unused ones with `mycnet sessions drop-consumer`.",
      });
    }
    // The empty key comes before all others, so the listing starts at the beginning.
    const cursor = { position: committed, listedKey: "" };
    const listedAt = type.host.wallTime();
    return this.#store({
      ...claim,
      origin,
      firstEpoch: claim.epoch,
      listedAt,
      listing,
      cursor,
      handled: 0,
      isListed: false,
      redeliveries: earlier?.redeliveries,
      mayKeepDeleted: earlier && this.#mayKeepDeleted(earlier),
      // The new listing has the same sessions, so a key that crashes the process still counts.
      losses: earlier?.losses,
      suspectKey: earlier?.suspectKey,
      // After a complete listing, the count concerns `onResumed`, and not the coming `onListed`.
      announcementLosses: earlier?.isListed ? undefined : earlier?.announcementLosses,
      toUnpark: earlier?.toUnpark,
    });
  }

  /** Returns what a consumer has yet to handle: some keys, and the changes after a position. */
  backlogOf(name: string): UnhandledDeletions & { readonly position: number } {
    const latest = this.#latestOf(name);
    const { redeliveries = [], setAside = [], cursor: { position } } = latest;
    const keys = [...redeliveries, ...setAside].map((it) => it.key);
    return { name, keys, position, mayKeepDeleted: this.#mayKeepDeleted(latest) };
  }

  /** Queues deletions from the shards that this one replaces, for the consumer's next listing. */
  inherit({ name, keys, mayKeepDeleted }: UnhandledDeletions): void {
    const { type: { host }, committed } = this.#history;
    this.#store({
      name,
      node: "",
      epoch: 0,
      origin: inherited,
      listedAt: host.wallTime(),
      listing: "",
      cursor: { position: committed },
      handled: 0,
      isListed: false,
      redeliveries: keys.slice(0, maxRedeliveries).map((key) => ({ id: host.id(), key })),
      mayKeepDeleted: mayKeepDeleted || keys.length > maxRedeliveries,
    });
  }

  /** True if the history has every change that follows a consumer's progress. */
  canContinue(progress: ConsumerClaim & ConsumerProgress): boolean {
    const latest = this.#findIfOwner(progress)?.latest;
    return latest?.listing === progress.listing && !this.#isOutdated({ ...latest, ...progress });
  }

  /** Notes a consumer's progress in memory. Returns false if it must start again. */
  advance({ report, ...progress }: ConsumerClaim & ConsumerProgress): boolean {
    if (!this.canContinue(progress)) return false;
    if (isOvertaken(report, this.#reports.get(progress.name))) return true;
    this.#reports.set(progress.name, report);
    const known = this.#known.get(progress.name)!;
    const { origin, firstEpoch, isListed, cursor, mayKeepDeleted } = known.latest;
    const listedAt = cursor.listedKey === progress.cursor.listedKey
      ? known.latest.listedAt
      : this.#history.type.host.wallTime();
    known.latest = {
      ...progress,
      ...tasksLeft(known.latest, progress),
      origin,
      firstEpoch,
      listedAt,
      mayKeepDeleted,
      isListed: isListed || progress.isListed,
    };
    return true;
  }

  tasksOf(name: string): ConsumerTasks {
    return this.#known.get(name)?.latest ?? {};
  }

  /** Queues keys that the node with `epoch` has written, if that node has been replaced. */
  redeliver(name: string, epoch: number, keys: readonly string[]): void {
    const latest = this.#known.get(name)?.latest;
    if (latest === undefined || latest.epoch <= epoch) return;
    const { type: { host }, commits } = this.#history;
    const added = keys.map((key) => ({ id: host.id(), key }));
    const redeliveries = [...latest.redeliveries ?? [], ...added];
    if (redeliveries.length > maxRedeliveries) this.#store({ ...latest, origin: overflowed });
    else this.#store({ ...latest, redeliveries });
    commits.changed(); // This ends the consumer's long poll.
  }

  /** @throws `not_found`. */
  keysSetAside(name: string): readonly SetAsideKey[] {
    return this.#latestOf(name).setAside ?? [];
  }

  /** Asks a consumer to set a key aside. @throws `not_found`, `conflict`, `too_large`. */
  setAside(name: string, key: string): void {
    const latest = this.#latestOf(name);
    const { setAside = [], toSetAside } = latest;
    if (setAside.some((it) => it.key === key)) return;
    if (toSetAside !== undefined && toSetAside !== key) {
      const message = `"${name}" has yet to set the key ${JSON.stringify(toSetAside)} aside`;
      throw new MycnetError("conflict", message, {
        remedy: "Check that a node runs the consumer, and try again.",
      });
    }
    if (setAside.length >= maxSetAside) {
      const message = `"${name}" has set ${maxSetAside} keys of that shard aside already`;
      throw new MycnetError("too_large", message, { remedy: "Remove their causes first." });
    }
    this.#store({ ...latest, toSetAside: key });
    this.#history.commits.changed(); // This ends the consumer's long poll.
  }

  /**
   * Asks a consumer to retry what it has parked. Returns false if nothing is.
   * @throws `not_found`.
   */
  retry(name: string): boolean {
    const latest = this.#latestOf(name);
    const { losses = 0, announcementLosses = 0 } = latest;
    if (Math.max(losses, announcementLosses) < lossLimits.setAside) return false;
    this.#store({ ...latest, toUnpark: latest.toUnpark ?? this.#history.type.host.id() });
    this.#history.commits.changed(); // This ends the consumer's long poll.
    return true;
  }

  /** Stores the noted progress, unless that was done within `gapMs`. */
  flush(name: string, gapMs: number = storeEveryMs): void {
    const { latest, stored, storedAtMs } = this.#known.get(name)!;
    const isDue = this.#history.type.host.now() - storedAtMs >= gapMs;
    if (isDue && JSON.stringify(latest) !== JSON.stringify(stored)) this.#store(latest);
  }

  drop(name: string): void {
    this.#history.term.write([deletionOf(consumerRow(name))]);
    this.#known.delete(name);
    this.#reports.delete(name);
  }

  /** Names the consumers that have not handled the change at a position. */
  behind(position: number): string[] {
    return Array.from(this.#known.values(), (it) => it.latest)
      .filter((it) => it.cursor.position < position).map((it) => it.name);
  }

  status(): ConsumerStatus[] {
    const history = this.#history;
    return Array.from(this.#known.values(), ({ latest }) => {
      const { name, node, cursor, failure, listedAt } = latest;
      const after = Math.max(cursor.position, history.settings.expired);
      const [next] = history.changesAfter(after, 1, 0);
      const activity = cursor.listedKey === undefined ? "following" : "listing";
      const changedAt = next === undefined ? Infinity : viewChange(next).time;
      const waitsSince = activity === "listing" ? Math.min(changedAt, listedAt) : changedAt;
      const lagMs = history.type.host.wallTime() - waitsSince;
      const state = this.#isOutdated(latest) ? "outdated" : activity;
      return { name, node, state, lagMs: Math.max(0, Math.round(lagMs)), failure };
    });
  }

  #latestOf(name: string): StoredConsumer {
    const known = this.#known.get(name);
    if (known !== undefined) return known.latest;
    const type = this.#history.type.name;
    throw new MycnetError("not_found", `"${type}" has no consumer ${JSON.stringify(name)}`, {
      remedy: `\`mycnet sessions consumers ${type}\` lists them.`,
    });
  }

  /**
   * Returns undefined for an unknown consumer. @throws `lease_lost` if another node has taken it
   * over.
   */
  #findIfOwner({ name, epoch }: ConsumerClaim): KnownConsumer | undefined {
    const known = this.#known.get(name);
    if (known === undefined || known.latest.epoch <= epoch) return known;
    throw new MycnetError("lease_lost", `"${known.latest.node}" runs the consumer "${name}" now`);
  }

  /** True if a consumer may have missed deletions, and so still have sessions that are gone. */
  #mayKeepDeleted(consumer: StoredConsumer): boolean {
    // The mark is never cleared. A consumer with `onListed` ignores it.
    if (consumer.mayKeepDeleted) return true;
    return consumer.origin !== inherited && this.#isOutdated(consumer);
  }

  #isOutdated({ origin, cursor, epoch, firstEpoch = epoch }: StoredConsumer): boolean {
    // A recovery may have taken the shard back to a snapshot, behind what the consumer has seen.
    if (firstEpoch < this.#history.term.primary.recovery) return true;
    return origin !== this.#history.origin || cursor.position < this.#history.settings.expired;
  }

  #store(stored: StoredConsumer): StoredConsumer {
    const { type: { host }, term } = this.#history;
    const row = { key: consumerRow(stored.name), value: encode(stored), due: 0 };
    term.write([row]);
    this.#known.set(stored.name, { latest: stored, stored, storedAtMs: host.now() });
    return stored;
  }
}

/** True if a later report of the same feed has arrived first. */
function isOvertaken(
  report: ConsumerProgress["report"],
  last: ConsumerProgress["report"],
): boolean {
  if (report === undefined || last === undefined) return false;
  const [feedId, sequence] = report;
  const [lastFeedId, lastSequence] = last;
  return feedId === lastFeedId && sequence < lastSequence;
}

/** Returns the tasks that a consumer's progress leaves undone. */
function tasksLeft(
  { redeliveries = [], toSetAside, toUnpark }: ConsumerTasks,
  { redelivered, setAside = [], unparked }: ConsumerProgress,
): ConsumerTasks {
  // `redelivered` is the id of the last one that is done. If it is not in the list, none is.
  const doneCount = redeliveries.findIndex((it) => it.id === redelivered) + 1;
  // A request to set a key aside is also dropped when there is no room for it.
  const isSettled = setAside.length >= maxSetAside || setAside.some((it) => it.key === toSetAside);
  return {
    redeliveries: redeliveries.slice(doneCount),
    toSetAside: isSettled ? undefined : toSetAside,
    toUnpark: toUnpark === unparked ? undefined : toUnpark,
  };
}
