/**
 * Keeps a loop of local reads from blocking the event loop.
 *
 * A read under a lease waits for nothing, so a program that awaits one read after the other would
 * never let a socket or a timer run. In the simulator it would also stop the clock.
 */
import { type Host, withoutCallContext } from "../../../../core/mod.ts";
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";

/** Reads pause once they have kept one turn of the event loop busy for this long, in ms. */
const sliceMs = 2;
/** Reads pause for 1 ms after this many at the same instant, which only happens in virtual time. */
const maxInstantReads = 8;

/** Paces the reads of one log. */
export class ReadPacer {
  readonly #host: Host;
  /** When the first read of this turn began. */
  #turnSinceMs: number | undefined;
  #lastReadMs = -Infinity;
  #instantReads = 0;
  #pause: Promise<void> | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Counts a read, and returns a promise if the read has to wait. The promise never rejects. */
  admit(nowMs: number): Promise<void> | undefined {
    if (this.#pause !== undefined) return this.#pause;
    this.#instantReads = nowMs === this.#lastReadMs ? this.#instantReads + 1 : 0;
    this.#lastReadMs = nowMs;
    if (this.#instantReads >= maxInstantReads) return this.#pauseFor(() => this.#host.sleep(1));
    if (this.#turnSinceMs === undefined) this.#beginTurn(nowMs);
    if (nowMs - this.#turnSinceMs! < sliceMs) return undefined;
    return this.#pauseFor(() => yieldToEventLoop(this.#host));
  }

  #beginTurn(nowMs: number): void {
    this.#turnSinceMs = nowMs;
    withoutCallContext(() => this.#host.barrier().then(() => this.#turnSinceMs = undefined));
  }

  #pauseFor(wait: () => Promise<void>): Promise<void> {
    const resume = (): void => this.#pause = undefined;
    this.#pause = withoutCallContext(() => wait().then(resume, resume));
    return this.#pause;
  }
}
