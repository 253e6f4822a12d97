/** One call's hold on the lock of its key. */
import {
  CallError,
  type Host,
  raceTimeout,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import type { Term } from "../../shards/term/term.ts";

/** `authorize` keeps the lock for `factor` times as long as its first run took, within limits. */
const lockTime = { factor: 4, minMs: 50, maxMs: 1000 };

/** Disposal releases the lock, if the call still holds it. */
export class KeyLock implements Disposable {
  /** True if the call has had to wait for the lock. */
  wasBusy = false;
  #isHeld = false;
  readonly #host: Host;
  readonly #term: Term;
  readonly #context: SessionCallContext;

  constructor(host: Host, term: Term, context: SessionCallContext) {
    this.#host = host;
    this.#term = term;
    this.#context = context;
  }

  /** Takes the lock. Returns a promise if it is busy. @throws `deadline_exceeded`, `overloaded`. */
  acquire(): Promise<void> | undefined {
    const turn = this.#term.locks.acquire(this.#context.sessionCall.key);
    if (turn !== undefined) return this.#waitFor(turn);
    this.#isHeld = true;
  }

  async #waitFor(turn: Promise<void>): Promise<void> {
    const { locks } = this.#term;
    const { key } = this.#context.sessionCall;
    this.wasBusy = true;
    await this.#term.beforeDeadline(turn, this.#context.deadline(), (waitMs) => {
      turn.then(() => locks.release(key)); // A place in line cannot be given up.
      const message = `the key was busy for ${waitMs} ms with an earlier call, a ` +
        "timer or a transaction, so the handler did not run";
      const remedy = "Keep slow work out of this key's handlers, or raise the timeout.";
      return new CallError("deadline_exceeded", message, { remedy });
    });
    this.#isHeld = true;
  }

  release(): void {
    if (this.#isHeld) this.#term.locks.release(this.#context.sessionCall.key);
    this.#isHeld = false;
  }

  /**
   * Runs a gateway's `authorize` again if the state has changed since it ran. It may have allowed a
   * `put` because the key was free. It may need this lock itself, so a slow run gives the lock up.
   */
  async renewPermit(): Promise<void> {
    const term = this.#term;
    const { key, permit } = this.#context.sessionCall;
    if (permit === undefined) return;
    const { factor, minMs, maxMs } = lockTime;
    const holdMs = Math.min(Math.max(factor * permit.tookMs, minMs), maxMs);
    for (let runs = 1;; runs++) {
      await term.prefetch(key);
      if (!term.isOpen) throw term.notOwner(false);
      if (permit.covers(term.recordOf(key)?.state)) return;
      if (term.isChanging(key)) await term.untilCommitted(); // `authorize` reads committed states.
      const renewed = permit.renew(term.recordOf(key)?.state).then(() => true);
      if (runs === 1 && await raceTimeout(this.#host, holdMs, renewed, () => false)) continue;
      this.release();
      await renewed;
      await this.acquire();
    }
  }

  [Symbol.dispose](): void {
    this.release();
  }
}
