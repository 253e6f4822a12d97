/** The held requests of the engines that watch a queue's jobs. */
import type { SessionCallContext } from "../../../../core/mod.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import { longPollMs } from "../requests/wire.ts";

/** The requests that wait for an outcome. */
export class OutcomePolls {
  readonly #longPolls: LongPolls;
  /** Their outboxes, by the function that ends the wait. */
  readonly #polls = new Map<() => void, string>();

  constructor(longPolls: LongPolls) {
    this.#longPolls = longPolls;
  }

  /** Resolves when an outbox gets an outcome, or after a while. */
  async wait(outbox: string, context: SessionCallContext): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    using _hold = this.#longPolls.hold(context, longPollMs, resolve);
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
