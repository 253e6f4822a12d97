/** How long this node's own event loop has stalled lately, for `mycnet status`. */
import { type Slot, slot } from "../../../core/mod.ts";

/** The stalls of the last minute. Both are lower bounds, because late timers measure them. */
export interface StallSummary {
  /** Their sum, in ms. */
  readonly stalledMs: number;
  /** The longest, in ms. */
  readonly longestMs: number;
}

/** Where the plugin that measures the event loop's lag offers its record. */
export const loopStalls: Slot<LoopStalls> = slot("node.loop_stalls");

/** A shorter delay is ordinary work rather than a stall, in ms. */
const minStallMs = 100;
const windowMs = 60_000;

/** The stalls that ended within the last minute. They do not overlap, which bounds their number. */
export class LoopStalls {
  readonly #stalls: { readonly endMs: number; readonly ms: number }[] = [];

  /** Records that something ran `lateMs` late. Several timers may report the same stall. */
  note(lateMs: number, nowMs: number): void {
    const ms = Math.min(lateMs, nowMs - (this.#stalls.at(-1)?.endMs ?? -Infinity));
    if (ms < minStallMs) return;
    this.#stalls.push({ endMs: nowMs, ms });
    while (nowMs - this.#stalls[0].endMs > windowMs) this.#stalls.shift();
  }

  /** Sums up the last minute. */
  summary(nowMs: number): StallSummary {
    const recent = this.#stalls.filter(({ endMs }) => nowMs - endMs <= windowMs)
      .map(({ ms }) => Math.round(ms));
    return {
      stalledMs: recent.reduce((sum, ms) => sum + ms, 0),
      longestMs: Math.max(0, ...recent),
    };
  }
}
