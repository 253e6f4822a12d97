/**
 * Measures how fast a subscriber confirms batches, and limits those that are open.
 *
 * A batch that a link has queued can no longer yield to another topic. So a feed has no more open
 * than its link lets be in flight (`protocols/link/pacing.ts`). As in BBR, the link's rate is the
 * highest of the recent samples, since a sample is low whenever there was little to send.
 */
import type { PeerLink } from "../../../core/mod.ts";
import type { Batch } from "./batch.ts";

const maxWindowBytes = 1024 * 1024;
const maxOpenBatches = 64;
/** Fewer than a default backlog holds, so that a quick handler is not overrun in one turn. */
const maxOpenValues = 8192;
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

  /** True if another batch may be sent on a link. */
  hasRoom({ lowWindowBytes = maxWindowBytes }: Pick<PeerLink, "lowWindowBytes">): boolean {
    if (this.#openBatches >= maxOpenBatches || this.#openValues >= maxOpenValues) return false;
    return this.#openBytes < Math.min(maxWindowBytes, lowWindowBytes);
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
