/** Measures for how long this process has been behind, which it tells the peers that call it. */
import type { Host, Timer } from "../../../core/mod.ts";

const probeMs = 20;
/**
 * A process whose timer is later than this is behind, in ms. Such turns are long enough to matter,
 * because a busy runtime polls its sockets in only one turn of 61.
 */
const lateMs = 3;
/** It has caught up when this many timers in a row are on time. */
const timelyProbes = 3;
/** The timer stops when nobody has asked for this long, and the process has caught up, in ms. */
const watchMs = 1000;

/** The time since timers last fired on time, with no input left waiting. */
export class BusyTime implements Disposable {
  readonly #host: Pick<Host, "now" | "after">;
  readonly #hasWaitingInput: () => boolean;
  #timer: Timer | undefined;
  #askedMs = 0;
  #caughtUpMs = 0;
  #timely = timelyProbes;

  constructor(host: Pick<Host, "now" | "after">, hasWaitingInput: () => boolean) {
    this.#host = host;
    this.#hasWaitingInput = hasWaitingInput;
  }

  /** Returns it in ms. It is 0 at first, because only asking starts the timer. */
  read(): number {
    const nowMs = this.#askedMs = this.#host.now();
    if (this.#timer === undefined) {
      this.#caughtUpMs = nowMs;
      this.#probe(nowMs);
    }
    return Math.max(0, nowMs - this.#caughtUpMs - probeMs);
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #probe(sinceMs: number): void {
    this.#timer = this.#host.after(probeMs, () => {
      const nowMs = this.#host.now();
      const isBehind = nowMs - sinceMs > probeMs + lateMs || this.#hasWaitingInput();
      this.#timely = isBehind ? 0 : this.#timely + 1;
      if (this.#timely >= timelyProbes) this.#caughtUpMs = nowMs;
      this.#timer = undefined;
      if (this.#caughtUpMs < nowMs || nowMs - this.#askedMs < watchMs) this.#probe(nowMs);
    });
  }
}
