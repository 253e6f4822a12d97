/**
 * Assesses the health of one shard, as one host sees it. Every host assesses every shard, since
 * none of a shard's own members may be left to report a problem.
 *
 * Failovers and restarts cause brief problems, so most are reported only after they have lasted.
 *
 * Each `review` updates three findings:
 * - Availability: `problem`, and `isOutage` once that has lasted `shortAfterMs`.
 * - Copies: `lacksCopies` at once, and `lastingLack` after `shortAfterMs`.
 * - Speed: `lastingSlowdown`, once a learner has delayed writes for `stalledAfterMs`.
 */
import {
  datacenterCount,
  isRunning,
  type PlacementView,
  requiredCopies,
  type ShardRecord,
  spansDatacenters,
} from "@mycnet/protocols/replication";
import type { Shard } from "../shard/shard.ts";
import { lossRemedy, nodesOf } from "../records/status.ts";

/**
 * How long a state that an ordinary failover passes through may last before it is reported, in ms.
 */
export const stalledAfterMs = 10_000;
/** How long a shard may be short of copies before health says so. A restart takes less, in ms. */
const shortAfterMs = 20_000;
/** A learner that has not delayed a write for this long no longer slows its shard, in ms. */
const slowdownGapMs = 5000;

/** Measures for how long a condition has held without a break. */
class ConditionTimer {
  #sinceMs: number | undefined;

  /** Notes whether the condition holds now, and returns its duration in ms, or 0. */
  measure(holds: boolean, nowMs: number): number {
    this.#sinceMs = holds ? this.#sinceMs ?? nowMs : undefined;
    return nowMs - (this.#sinceMs ?? nowMs);
  }
}

/** Tracks a shard's problems, as far as this host can tell. */
export class ShardHealth {
  /** Why the shard does not answer. */
  problem: string | undefined;
  /** True once a shard that exists has not answered for longer than a failover or restart takes. */
  isOutage = false;
  /** True while the shard is out of service until a member that seems not to run comes back. */
  awaitsAbsentMember = false;
  /** True while the shard has fewer running in-sync copies than it has had, or could have. */
  lacksCopies = false;
  /** Describes that lack once it has lasted too long. */
  lastingLack: string | undefined;
  /** Names the learner that has slowed this primary's writes for too long. */
  lastingSlowdown: string | undefined;
  /** Since when the shard has waited for its first record, in monotonic ms. */
  unplacedSinceMs: number | undefined;
  readonly #shard: Shard;
  readonly #isDiskShort: (node: string) => boolean;
  #slowdown: { node: string; readonly sinceMs: number; lastMs: number } | undefined;
  readonly #stalled = new ConditionTimer();
  readonly #outOfService = new ConditionTimer();
  #shortSinceMs: number | undefined;
  /** The commit position at the last review, if entries were waiting then. */
  #waitingAtCommit: number | undefined;

  /** A shard counts as short of copies from `nowMs` until its members have been heard. */
  constructor(shard: Shard, nowMs: number, isDiskShort: (node: string) => boolean) {
    this.#isDiskShort = isDiskShort;
    this.#shard = shard;
    this.#shortSinceMs = nowMs;
  }

  /** @param recordProblem why the stored record gives the shard no primary, if it does not. */
  review(view: PlacementView, recordProblem: string | undefined, nowMs: number): void {
    const { record } = this.#shard;
    this.problem = recordProblem;
    this.unplacedSinceMs = record === undefined ? this.unplacedSinceMs ?? nowMs : undefined;
    this.isOutage = false;
    if (record === undefined) return;
    const running = runningMembers(view, record);
    this.#reviewAvailability(view, record, running, nowMs);
    this.#reviewCopies(view, record, running, nowMs);
    this.lastingSlowdown = this.#reviewSlowdown(record, nowMs);
  }

  #reviewAvailability(
    view: PlacementView,
    record: ShardRecord,
    running: string[],
    nowMs: number,
  ): void {
    const tooFew = shortage(view, record);
    const stall = tooFew ?? this.#findStall(view, record, running);
    // A member reports too few copies at once. Any other stall must have lasted.
    if (record.members.some((it) => it.node === view.self)) this.problem ??= tooFew;
    if (this.#stalled.measure(stall !== undefined, nowMs) >= stalledAfterMs) this.problem ??= stall;
    this.isOutage = this.#outOfService.measure(this.problem !== undefined, nowMs) >= shortAfterMs;
    // A restarted primary is `unverified` until it has compared its log with another member's.
    const hasNoneToCompare = record.unverified === true && running.length === 1;
    const needsAbsentMember = running.length === 0 || hasNoneToCompare;
    this.awaitsAbsentMember = needsAbsentMember && this.problem !== undefined;
  }

  #reviewCopies(view: PlacementView, record: ShardRecord, running: string[], nowMs: number): void {
    const mostEver = record.peak;
    const expected = Math.min(view.copies, Math.max(mostEver, view.ranked.length));
    this.lacksCopies = running.length < expected;
    // A host that has not been heard yet counts as running, but may turn out to be down.
    if (this.lacksCopies) this.#shortSinceMs ??= nowMs;
    else if (!running.some((it) => view.stateOf(it) === "unknown")) this.#shortSinceMs = undefined;
    const hasLasted = this.lacksCopies && nowMs - this.#shortSinceMs! >= shortAfterMs;
    this.lastingLack = hasLasted
      ? `it has ${running.length} of ${expected} in sync; ` + this.#lackRemedy(view, running)
      : undefined;
  }

  #lackRemedy(view: PlacementView, running: readonly string[]): string {
    const others = view.ranked.map((it) => it.node).filter((it) => !running.includes(it));
    const next = others.find((it) => view.stateOf(it) === "up" && !this.#isDiskShort(it));
    if (next !== undefined) return `"${next}" has not caught up yet`;
    const short = others.find((it) => isRunning(view.stateOf(it)) && this.#isDiskShort(it));
    if (short !== undefined) {
      return `a copy waits for disk space on "${short}"; make room there, or add a host`;
    }
    return others.length > 0
      ? "start or reconnect its other hosts, or add one"
      : "start another host, or lower plugins.replication-log.copies";
  }

  /** A learner delays writes in bursts, so a slowdown continues across short gaps. */
  #reviewSlowdown(record: ShardRecord, nowMs: number): string | undefined {
    const { leader, slowedBy } = this.#shard;
    if (slowedBy !== undefined) {
      this.#slowdown ??= { node: slowedBy, sinceMs: nowMs, lastMs: nowMs };
      this.#slowdown.node = slowedBy;
      this.#slowdown.lastMs = nowMs;
    }
    if (this.#slowdown === undefined) return undefined;
    const { node, sinceMs, lastMs } = this.#slowdown;
    const isLearner = leader?.progressOf(node) !== undefined &&
      !record.members.some((it) => it.node === node);
    if (!isLearner || nowMs - lastMs >= slowdownGapMs) {
      this.#slowdown = undefined;
      return undefined;
    }
    if (lastMs - sinceMs < stalledAfterMs) return undefined;
    return `writes wait for the copy on "${node}" to catch up; if this lasts, check the disk ` +
      "and network of that node";
  }

  /** Describes a shard that has enough copies, but cannot commit. */
  #findStall(view: PlacementView, record: ShardRecord, running: string[]): string | undefined {
    const isPrimary = record.members[0].node === view.self;
    // Only the primary knows which backups it waits for. Other hosts judge the primary alone.
    const awaited = isPrimary ? record.members : [record.members[0]];
    const down = awaited.find((it) => !running.includes(it.node));
    if (down !== undefined) {
      return `it waits for its copy on "${down.node}", which is ${down.lost ? "lost" : "down"}; ` +
        "replacing a copy needs a Raft quorum, so check `mycnet coordination`";
    }
    if (!isPrimary) return undefined;
    const { primary, copy: { commit, log } } = this.#shard;
    if (primary === undefined) return "its primary, this node, has not been able to start its term";
    // Entries were waiting at the last review, and none has committed since.
    const isStuck = this.#waitingAtCommit === commit;
    this.#waitingAtCommit = log.last > commit ? commit : undefined;
    if (!isStuck) return undefined;
    return `its copies on ${nodesOf(record)} do not all acknowledge entries; check their disks`;
  }
}

function runningMembers(view: PlacementView, { members }: ShardRecord): string[] {
  return members.filter((it) => !it.lost && isRunning(view.stateOf(it.node))).map((it) => it.node);
}

function areEphemeral({ ranked }: PlacementView, { members }: ShardRecord): boolean {
  return members.every(({ node, lost }) =>
    lost || ranked.some((it) => it.node === node && it.ephemeral)
  );
}

/** Describes a shard whose running copies are too few, or in too few datacenters, to commit. */
export function shortage(view: PlacementView, record: ShardRecord): string | undefined {
  const required = requiredCopies(record, view.minCopies);
  const running = runningMembers(view, record);
  if (running.length === 0 && areEphemeral(view, record)) {
    return `its in-sync copies were in the memory of ${nodesOf(record)}, which are gone; ` +
      "unless one returns, they are about to count as lost";
  }
  if (running.length === 0) {
    return `none of its in-sync copies is running; start one of ${nodesOf(record)}, or ` +
      lossRemedy("<type>");
  }
  // Members that are out of reach may be writing on the other side of a partition.
  const remedy = (more: string, setting: string): string =>
    running.length < record.members.length
      ? "start or reconnect the others"
      : `start ${more}, or lower plugins.replication-log.${setting}`;
  if (running.length < required) {
    return `needs ${required} in-sync copies, and has ${running.length} running ` +
      `(its members are ${nodesOf(record)}); ${remedy("another host", "minCopies")}`;
  }
  if (spansDatacenters(view, running)) return undefined;
  return `needs in-sync copies in ${view.minDatacenters} datacenters, and has them in ` +
    `${datacenterCount(view, running)} (its members are ${nodesOf(record)}); ` +
    remedy("a host with another node.datacenter", "minDatacenters");
}
