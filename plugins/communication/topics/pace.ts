/**
 * Measures how fast a subscriber confirms batches, and sizes the window of its feed from that.
 *
 * A batch that is in a socket's buffer can no longer yield to a call or to another topic. So the
 * window holds little more than the link carries in a round trip. As in BBR, the link's rate is the
 * highest of the recent samples, since a sample is low whenever there was little to send.
 */
import type { Batch } from "./batch.ts";

const minWindowBytes = 32 * 1024;
const maxWindowBytes = 1024 * 1024;
const maxOpenBatches = 64;
/** Fewer than a default backlog holds, so that a quick handler is not overrun in one turn. */
const maxOpenValues = 8192;
/** The window covers two round trips and this much, in ms. */
const slackMs = 50;
/** A sample counts for one to two such periods, in ms. */
const periodMs = 5000;
/** Higher rates count as equal, because their samples are mostly noise, in bytes per ms. */
const maxRate = 50_000;

/** A batch that is sent, and not yet confirmed. */
export interface OpenBatch {
  readonly bytes: number;
  readonly count: number;
  readonly sentMs: number;
  /** The bytes that were confirmed before it was sent. */
  readonly confirmedBefore: number;
}

/** The open batches and the rate of one feed. */
export class Pace {
  #openBatches = 0;
  #openBytes = 0;
  #openValues = 0;
  #confirmedBytes = 0;
  #roundTripMs = Infinity;
  #rate = 0;
  #previousRate = 0;
  #periodEndMs = -Infinity;

  /** In bytes per ms, or 0 before the first confirmation. */
  get rate(): number {
    return Math.max(this.#rate, this.#previousRate);
  }

  get isIdle(): boolean {
    return this.#openBatches === 0;
  }

  /** True if another batch may be sent. */
  get hasRoom(): boolean {
    if (this.#openBatches >= maxOpenBatches || this.#openValues >= maxOpenValues) return false;
    const windowBytes = this.rate * (2 * this.#roundTripMs + slackMs);
    return this.#openBytes < Math.min(maxWindowBytes, Math.max(minWindowBytes, windowBytes));
  }

  /** Notes how long a small request has taken. Call it before the first batch on a link. */
  noteRoundTrip(ms: number, isNewLink: boolean): void {
    this.#roundTripMs = isNewLink ? ms : Math.min(this.#roundTripMs, ms);
  }

  open({ bytes, count }: Batch, nowMs: number): OpenBatch {
    this.#openBatches++;
    this.#openBytes += bytes;
    this.#openValues += count;
    return { bytes, count, sentMs: nowMs, confirmedBefore: this.#confirmedBytes };
  }

  /** Takes a sample from a batch that has arrived. */
  confirm({ bytes, sentMs, confirmedBefore }: OpenBatch, nowMs: number): void {
    this.#confirmedBytes += bytes;
    this.noteRoundTrip(nowMs - sentMs, false);
    if (nowMs >= this.#periodEndMs) {
      this.#previousRate = this.#rate;
      this.#rate = 0;
      this.#periodEndMs = nowMs + periodMs;
    }
    const sample = (this.#confirmedBytes - confirmedBefore) / Math.max(1, nowMs - sentMs);
    this.#rate = Math.max(this.#rate, Math.min(maxRate, sample));
  }

  /** Frees the room of a batch that has arrived or is lost. */
  close(batch: OpenBatch): void {
    this.#openBatches--;
    this.#openBytes -= batch.bytes;
    this.#openValues -= batch.count;
  }
}
