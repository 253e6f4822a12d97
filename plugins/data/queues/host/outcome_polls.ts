/** The held requests of the engines that watch a queue's jobs. */
import type { SessionCallContext } from "../../../../core/mod.ts";
import type { HeldCalls } from "../../shards/engines/held_calls.ts";
import { longPollMs } from "../requests/wire.ts";

/** The requests that wait for an outcome. */
export class OutcomePolls {
  readonly #held: HeldCalls;
  /** Their outboxes, by the function that ends the wait. */
  readonly #polls = new Map<() => void, string>();

  constructor(held: HeldCalls) {
    this.#held = held;
  }

  /** Resolves when an outbox gets an outcome, or after a while. */
  async wait(outbox: string, context: SessionCallContext): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    using _held = this.#held.hold(context, longPollMs, resolve);
    this.#polls.set(resolve, outbox);
    await promise;
    this.#polls.delete(resolve);
  }

  /** Ends the waits for these outboxes, or for all. */
  wake(outboxes?: ReadonlySet<string>): void {
    if (outboxes?.size === 0) return;
    for (const [resolve, outbox] of this.#polls) {
      if (outboxes?.has(outbox) ?? true) resolve();
    }
  }
}
