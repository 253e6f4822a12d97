/**
 * The long polls with which workflows' shards wait for the outcomes of their jobs.
 *
 * Each such shard has an outbox in the queue: the rows of the outcomes that it has not acknowledged
 * (../state/watchers.ts).
 */
import type { SessionCallContext } from "../../../../core/mod.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import { longPollMs } from "../requests/wire.ts";

/** The requests that wait for an outcome. */
export class OutcomePolls {
  readonly #longPolls: LongPolls;
  /** The outbox of each long poll, by the function that ends the poll. */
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
