/** Runs the passes of a term's background work, one at a time. It has no timer while none is due. */
import { type Host, inCleanContext, LazyTimer } from "../../../../core/mod.ts";
import type { Term } from "./term.ts";

/** Background work that ends with its term. */
export class BackgroundTask {
  /** Since when a due pass has waited for the running one, in monotonic ms, or else Infinity. */
  dueSinceMs = Infinity;
  readonly #host: Host;
  readonly #term: Term;
  readonly #timer: LazyTimer;
  #isRunning = false;

  /** @param pass must not reject. */
  constructor(host: Host, term: Term, pass: () => Promise<void>) {
    this.#host = host;
    this.#term = term;
    this.#timer = new LazyTimer(host, () => void inCleanContext(() => this.#run(pass)));
    term.primary.signal.addEventListener("abort", () => this.#timer[Symbol.dispose]());
  }

  /** Schedules a pass within `delayMs`. If one is running by then, the next starts after it. */
  wake(delayMs = 0, slackMs = 0): void {
    if (!this.#term.isOpen || delayMs === Infinity || this.#hasWaitingPass) return;
    this.#timer.by(this.#host.now() + delayMs, slackMs);
  }

  get #hasWaitingPass(): boolean {
    return this.dueSinceMs < Infinity;
  }

  async #run(pass: () => Promise<void>): Promise<void> {
    if (this.#isRunning) {
      this.dueSinceMs = this.#host.now();
      return;
    }
    this.#isRunning = true;
    await pass();
    this.#isRunning = false;
    if (!this.#hasWaitingPass) return;
    this.dueSinceMs = Infinity;
    this.wake();
  }
}
