/**
 * Asks `authorize` again while a stream is open.
 *
 * A service's stream is rechecked by its server. A subscription is rechecked by its gateway, since
 * one call may feed many clients.
 */
import { backoffMs, type Host, partsOf, type Timer } from "../../../core/mod.ts";

/** The range of the time within which a stream must end. */
export const recheckLimits = { minMs: 100, maxMs: 86_400_000 } as const;
/** The part of the time limit that is left for a check's answer. */
const answerShare = 0.2;
/** How long a check may take before another replaces it, in ms. */
export const recheckTimeoutMs = 30_000;
/** Checks that are due within this time start together, and so share their writes, in ms. */
const maxSlotMs = 100;
const backoff = { initial: 1000, cap: 15_000, least: 0.5 };

/** The `details` of an error that leaves a client's permission open, such as a database's. */
export const undecided = Object.freeze({ authorizeUndecided: true });

/** Returns true for an error that has the details {@linkcode undecided}. */
export function isUndecided(error: unknown): boolean {
  const { details } = partsOf(error, "details");
  return partsOf(details, "authorizeUndecided").authorizeUndecided === true;
}

/** Returns true for the code of a declared error or a permission error. */
export function isRefusalCode(code: string | undefined): boolean {
  return code === "application" || code === "permission_denied" || code === "unauthenticated";
}

/** A stream whose client may lose its permission. */
export interface RecheckedStream {
  /** Resolves if the client is still allowed. Returns undefined if there is nothing to ask. */
  check(): Promise<unknown> | undefined;
  /** Returns true if an error of `check` is final. */
  isRefusal(error: unknown): boolean;
  /** Ends the stream. */
  refuse(error: unknown): void;
}

/** The periodic checks of one stream, until it is refused or this is disposed. */
export class Recheck implements Disposable {
  /** True once the client has lost its permission. */
  hasRefused = false;
  readonly #host: Host;
  readonly #limitMs: number;
  readonly #stream: RecheckedStream;
  #timer: Timer | undefined;
  #pause: PromiseWithResolvers<void> | undefined;
  /** The check whose answer counts. */
  #pending: Promise<unknown> | undefined;
  #failures = 0;

  /** @param limitMs how long items may flow after the last check that passed has begun. */
  constructor(host: Host, limitMs: number, stream: RecheckedStream) {
    this.#host = host;
    this.#limitMs = limitMs;
    this.#stream = stream;
    // Streams that open together, as after a restart, must not be checked together.
    this.#checkAfter(this.#periodMs * (1 - 0.8 * host.random()));
  }

  /** Set while no item may be delivered. It also resolves at disposal. */
  get paused(): Promise<void> | undefined {
    return this.#pause?.promise;
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.#pending = undefined;
    this.#resume();
  }

  get #periodMs(): number {
    return (1 - answerShare) * this.#limitMs;
  }

  #checkAfter(waitMs: number): void {
    this.#timer?.[Symbol.dispose]();
    const slotMs = Math.min(maxSlotMs, this.#periodMs / 10);
    const earlyMs = (this.#host.now() + waitMs) % slotMs;
    this.#timer = this.#host.after(
      Math.max(0, Math.ceil(waitMs - earlyMs)),
      () => void this.#check(),
    );
  }

  async #check(): Promise<void> {
    const beganMs = this.#host.now();
    const answer = this.#stream.check();
    this.#pending = answer;
    if (answer === undefined) return this.#passed(beganMs);
    const answerMs = answerShare * this.#limitMs;
    this.#timer = this.#host.after(answerMs, () => this.#pauseFor(recheckTimeoutMs));
    try {
      await answer;
      if (this.#pending === answer) this.#passed(beganMs);
    } catch (error) {
      if (this.#pending === answer) this.#failed(error);
    }
  }

  #passed(beganMs: number): void {
    this.#failures = 0;
    this.#resume();
    this.#checkAfter(beganMs + this.#periodMs - this.#host.now());
  }

  #failed(error: unknown): void {
    if (this.#stream.isRefusal(error)) {
      this.hasRefused = true;
      this.#stream.refuse(error);
      return this[Symbol.dispose]();
    }
    const waitMs = backoffMs(backoff, this.#failures, this.#host.random());
    this.#failures++;
    this.#pauseFor(Math.min(waitMs, this.#periodMs));
  }

  /** Holds items back, and checks again after that time. */
  #pauseFor(waitMs: number): void {
    this.#pause ??= Promise.withResolvers();
    this.#checkAfter(waitMs);
  }

  #resume(): void {
    this.#pause?.resolve();
    this.#pause = undefined;
  }
}
