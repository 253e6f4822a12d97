/**
 * Measures how long each copy of a shard takes to store the same entry, one sampled entry at a
 * time. hosting/slow_copies.ts uses the samples to find slow hosts.
 */
import type { ShardLeader, ShardRecord } from "@mycnet/protocols/replication";
import type { Host, Timer } from "../../../../core/mod.ts";
import type { Shard } from "../shard/shard.ts";

/** The least time from one sample to the next, in ms. */
const periodMs = 600;
/** A timer of half this length that has not fired in this time shows a stall, in ms. */
const stallMs = 100;

/** The time that each member took to store an entry, in ms by node, the primary first. */
export type CommitSample = readonly { readonly node: string; readonly delayMs: number }[];

interface TimedEntry {
  readonly shard: Shard;
  readonly leader: ShardLeader;
  readonly record: ShardRecord;
  readonly sequence: number;
  readonly delaysMs: Map<string, number>;
}

/** Samples the commits of the shards that this node leads. Between samples it reads no clock. */
export class CommitSampler {
  readonly #host: Host;
  readonly #report: (sample: CommitSample) => void;
  #entry: TimedEntry | undefined;
  #startedMs = -Infinity;
  #isDue = true;
  #stallTimer: Timer | undefined;
  /** True once `#stallTimer` has fired on time, which proves that this process kept running. */
  #wasResponsive = false;

  constructor(host: Host, report: (sample: CommitSample) => void) {
    this.#host = host;
    this.#report = report;
  }

  /** Allows the next sample, and gives up one whose shard has changed its members or its term. */
  tick(): void {
    if (this.#entry !== undefined && isCurrent(this.#entry)) return;
    this.#endSample();
    this.#isDue = this.#host.now() - this.#startedMs >= periodMs;
  }

  /** Call this before a shard's entries are sent. */
  handleSending(shard: Shard): void {
    if (!this.#isDue) return;
    const { leader, record, copy } = shard;
    if (!leader?.hasAppends || record === undefined) return;
    const hasTermCommitted = copy.commit >= leader.start;
    if (!hasTermCommitted) return;
    const sequence = copy.log.last;
    // An entry that a member has stored already cannot be timed.
    if (record.members.some(({ node }) => leader.progressOf(node)?.matched === sequence)) return;
    this.#entry = { shard, leader, record, sequence, delaysMs: new Map() };
    this.#startedMs = this.#host.now();
    this.#isDue = false;
    this.#wasResponsive = false;
    this.#stallTimer = this.#host.after(stallMs / 2, () => this.#wasResponsive = !this.#hasStalled);
  }

  /** Call this when a copy of a shard may have stored more. */
  handleProgress(shard: Shard): void {
    const entry = this.#entry;
    if (entry?.shard !== shard || !isCurrent(entry)) return;
    const { leader, record: { members }, sequence, delaysMs } = entry;
    for (const { node } of members) {
      // Only backups have a progress. The remaining member is this node.
      const stored = leader.progressOf(node)?.matched ?? shard.copy.durable;
      if (stored >= sequence) delaysMs.getOrInsert(node, this.#host.now() - this.#startedMs);
    }
    if (delaysMs.size < members.length) return;
    this.#endSample();
    if (this.#hasStalled) return;
    this.#report(members.map(({ node }) => ({ node, delayMs: delaysMs.get(node)! })));
  }

  /** True if this process has stalled. The sample would then blame the copies that answered later. */
  get #hasStalled(): boolean {
    return !this.#wasResponsive && this.#host.now() - this.#startedMs >= stallMs;
  }

  #endSample(): void {
    this.#entry = undefined;
    this.#stallTimer?.[Symbol.dispose]();
  }
}

function isCurrent({ shard, leader, record }: TimedEntry): boolean {
  return shard.leader === leader && shard.record === record;
}
