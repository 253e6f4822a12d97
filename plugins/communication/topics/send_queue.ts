/**
 * The values that wait to be sent to one node, in batches.
 *
 * While little waits, all topics share one batch, which keeps their order and saves requests. A value
 * that does not fit goes to its topic's own _lane_, and so do the topic's next ones until that is
 * empty. The lanes take turns, so a busy topic neither delays a quiet one nor pushes its values out.
 */
import type { TopicSubject } from "../../../core/mod.ts";
import { Batch, batchBytes, type TopicValue } from "./batch.ts";
import type { TopicCounters } from "./counters.ts";
import type { MemoryBudget } from "./memory_budget.ts";

/** The lanes share so many bytes equally. One that has more is full. */
const fullBytes = 4 * 1024 * 1024;
/** The least share of a lane, and what all share once half of the node's budget is used. */
const minFullBytes = 2 * batchBytes;
/** The key of the batch that all topics share. No topic has an empty name. */
const shared = "";

/** The batches of one topic, the oldest first. */
interface Lane {
  readonly batches: Batch[];
  bytes: number;
  /** The bytes that have been sent or dropped. */
  removedBytes: number;
}

/** A place in a topic's lane. */
export interface LaneMark {
  readonly lane: Lane | undefined;
  /** The bytes that had been added to the lane before it. */
  readonly offset: number;
}

/** A queue that remembers the topics of the values that it drops. */
export class SendQueue {
  bytes = 0;
  readonly #counters: TopicCounters;
  readonly #budget: MemoryBudget;
  /** The lanes that have a batch, in the order of their turns. */
  readonly #lanes = new Map<string, Lane>();
  /** The topics whose loss the next batch reports. */
  readonly #lostTopics = new Set<string>();
  /** The topics whose loss waits for the shared batch, since a gap must follow older values. */
  readonly #lostAfterShared = new Set<string>();

  constructor(counters: TopicCounters, budget: MemoryBudget) {
    this.#counters = counters;
    this.#budget = budget;
  }

  /** True if there is neither a value nor a loss to send. */
  get isEmpty(): boolean {
    return this.#lanes.size === 0 && this.#lostTopics.size === 0;
  }

  get hasValues(): boolean {
    return this.#lanes.size > 0;
  }

  /** Marks the present end of a topic's lane. */
  endOf(topic: string): LaneMark {
    const lane = this.#lanes.get(topic);
    return { lane, offset: lane === undefined ? 0 : lane.removedBytes + lane.bytes };
  }

  /**
   * Returns how much of its share a topic's lane uses. It is full at 1.
   * @param end leaves out the values behind it.
   */
  fillOf(topic: string, end?: LaneMark): number {
    const lane = this.#lanes.get(topic);
    if (lane === undefined || (end !== undefined && end.lane !== lane)) return 0;
    const lanes = this.#lanes.size;
    const shareBytes = this.#budget.isHalfUsed
      ? minFullBytes / lanes
      : Math.max(minFullBytes, fullBytes / lanes);
    const bytes = end === undefined ? lane.bytes : Math.max(0, end.offset - lane.removedBytes);
    return bytes / shareBytes;
  }

  /** Adds a value. Returns true if its topic's lane is full. */
  push(value: TopicValue): boolean {
    const lane = this.#laneFor(value);
    let batch = lane.batches.at(-1);
    if (batch === undefined || !batch.hasRoomFor(value)) {
      batch = new Batch(batch !== undefined && batch.bytes > batchBytes / 2);
      lane.batches.push(batch);
    }
    const before = batch.bytes;
    batch.add(value);
    this.#resize(lane, batch.bytes - before);
    const mayBeFull = lane.bytes > batchBytes || this.#budget.isHalfUsed;
    return mayBeFull && this.fillOf(value.subject[0]!) >= 1;
  }

  /** Takes the next batch, which may be empty, and the topics that have lost values before it. */
  take(): { readonly batch: Batch; readonly lost: readonly string[] } {
    const lost = [...this.#lostTopics];
    this.#lostTopics.clear();
    const [topic] = this.#lanes.keys();
    if (topic === undefined) return { batch: new Batch(), lost };
    const lane = this.#lanes.get(topic)!;
    const batch = this.#shift(topic, lane);
    if (this.#lanes.delete(topic)) this.#lanes.set(topic, lane);
    return { batch, lost };
  }

  /** Counts a batch as lost. @param lost the earlier losses that it was to report. */
  lose(batch: Batch, lost: readonly string[] = []): void {
    this.#counters.droppedByPublisher += batch.count;
    for (const topic of [...batch.topics, ...lost]) this.#lostTopics.add(topic);
  }

  /** Drops the oldest batches of the longest lanes, until at most `bytes` wait. */
  shrinkTo(bytes: number): void {
    while (this.bytes > bytes) {
      const [topic, lane] = this.#lanes.entries().reduce((a, b) => b[1].bytes > a[1].bytes ? b : a);
      const batch = this.#shift(topic, lane);
      const losses = this.#sharedBatch?.topics.has(topic)
        ? this.#lostAfterShared
        : this.#lostTopics;
      this.#counters.droppedByPublisher += batch.count;
      for (const lostTopic of batch.topics) losses.add(lostTopic);
    }
  }

  /** Removes the values that the subscriber is not meant to get. They do not count as lost. */
  retain(isWanted: (subject: TopicSubject) => boolean): void {
    const batches = this.#lanes.values().flatMap((it) => it.batches).toArray();
    for (const lane of this.#lanes.values()) this.#resize(lane, -lane.bytes);
    this.#lanes.clear();
    this.#releaseLosses();
    for (const batch of batches) {
      batch.forEach((value) => {
        if (isWanted(value.subject)) this.push(value);
      });
    }
  }

  #laneFor(value: TopicValue): Lane {
    const topic = value.subject[0]!;
    const own = this.#lanes.get(topic);
    if (own !== undefined) return own;
    const fits = this.#sharedBatch?.hasRoomFor(value) ?? value.bytes.length <= batchBytes;
    const shares = fits && !this.#lostAfterShared.has(topic);
    return this.#lanes.getOrInsertComputed(shares ? shared : topic, newLane);
  }

  get #sharedBatch(): Batch | undefined {
    return this.#lanes.get(shared)?.batches[0];
  }

  #releaseLosses(): void {
    for (const topic of this.#lostAfterShared) this.#lostTopics.add(topic);
    this.#lostAfterShared.clear();
  }

  #shift(topic: string, lane: Lane): Batch {
    const batch = lane.batches.shift()!;
    this.#resize(lane, -batch.bytes);
    lane.removedBytes += batch.bytes;
    if (lane.batches.length === 0) this.#lanes.delete(topic);
    if (topic === shared) this.#releaseLosses();
    return batch;
  }

  #resize(lane: Lane, addedBytes: number): void {
    lane.bytes += addedBytes;
    this.bytes += addedBytes;
    this.#budget.usedBytes += addedBytes;
  }
}

function newLane(): Lane {
  return { batches: [], bytes: 0, removedBytes: 0 };
}
