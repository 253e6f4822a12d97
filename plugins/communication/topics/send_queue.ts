/** The values that wait to be sent to one node, in batches. */
import type { TopicSubject } from "../../../core/mod.ts";
import type { TopicCounters } from "./counters.ts";
import { Batch } from "./wire.ts";

/** A batch is complete at this size, in bytes. */
const batchBytes = 48 * 1024;
/** The two lengths before a value, in bytes. */
const partHeaderBytes = 8;
/** The most bytes that wait for one node. */
export const maxQueuedBytes = 8 * 1024 * 1024;

/** A bounded queue that drops its oldest batches, and remembers their topics. */
export class SendQueue {
  readonly #counters: TopicCounters;
  readonly #batches: Batch[] = [];
  readonly #lostTopics = new Set<string>();
  #bytes = 0;

  constructor(counters: TopicCounters) {
    this.#counters = counters;
  }

  /** True if there is neither a value nor a loss to send. */
  get isEmpty(): boolean {
    return this.#batches.length === 0 && this.#lostTopics.size === 0;
  }

  get hasValues(): boolean {
    return this.#batches.length > 0;
  }

  push(subject: TopicSubject, value: Uint8Array): void {
    let batch = this.#batches.at(-1);
    if (batch === undefined || batch.bytes + value.length > batchBytes) {
      // After one full batch, the next is likely to fill too.
      batch = new Batch(batch === undefined ? 0 : batchBytes + partHeaderBytes);
      this.#batches.push(batch);
    }
    const before = batch.bytes;
    batch.add(subject, value);
    this.#bytes += batch.bytes - before;
    while (this.#bytes > maxQueuedBytes) this.lose(this.#shift());
  }

  /** Takes the oldest batch, which may be empty, and the topics that lost values before it. */
  take(): { readonly batch: Batch; readonly lost: readonly string[] } {
    const lost = [...this.#lostTopics];
    this.#lostTopics.clear();
    return { batch: this.#shift(), lost };
  }

  /** Counts a batch as lost. @param lost the earlier losses that it was to report. */
  lose(batch: Batch, lost: readonly string[] = []): void {
    this.#counters.droppedByPublisher += batch.count;
    this.#noteLoss([...batch.topics, ...lost]);
  }

  /** Has the next batch report that topics have lost values. */
  #noteLoss(topics: readonly string[]): void {
    for (const topic of topics) this.#lostTopics.add(topic);
  }

  loseAll(): void {
    while (this.#batches.length > 0) this.lose(this.#shift());
  }

  #shift(): Batch {
    const batch = this.#batches.shift() ?? new Batch();
    this.#bytes -= batch.bytes;
    return batch;
  }
}
