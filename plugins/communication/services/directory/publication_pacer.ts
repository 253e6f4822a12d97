/**
 * Limits how often a large directory record is published.
 *
 * Each publication costs time in proportion to the whole record. Without a limit, a program that
 * awaits something between its services would take quadratic time to serve them.
 */
import type { Host, Timer } from "../../../../core/mod.ts";

/** The publications that go out at once after a quiet period. */
const burst = 4;
/** Further ones are combined into one per period. */
const periodMs = 100;

/** Runs `publish` at once for a few requests, and then once per period. */
export class PublicationPacer implements Disposable {
  readonly #host: Host;
  readonly #publish: () => void;
  #requests = 0;
  #timer: Timer | undefined;

  constructor(host: Host, publish: () => void) {
    this.#host = host;
    this.#publish = publish;
  }

  request(): void {
    this.#requests++;
    this.#timer ??= this.#host.after(periodMs, () => this.#endPeriod());
    if (this.#requests <= burst) this.#publish();
  }

  #endPeriod(): void {
    this.#timer = undefined;
    if (this.#requests <= burst) {
      this.#requests = 0;
      return;
    }
    this.#publish();
    // Only a quiet period allows another burst.
    this.#requests = burst;
    this.#timer ??= this.#host.after(periodMs, () => this.#endPeriod());
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }
}
