/**
 * Lets the jobs that a full queue has refused go first once it has room.
 *
 * They wait in a session's outbox, which tries again only every few seconds. Meanwhile a job that is
 * added directly would take the room, and overtake an earlier one of its key.
 */
import type { Host } from "../../../../core/mod.ts";

/** An outbox tries again within this time, in ms. */
const retryMs = 6000;
/** The time for the batches that follow an outbox's refused one, in ms. */
const followingMs = 250;
const pollMs = 50;

/** The outboxes that one queue has refused. */
export class RefusedSenders {
  readonly #host: Host;
  /** For each refused outbox, the time until which its next delivery is expected. */
  readonly #expected = new Map<string, number>();

  constructor(host: Host) {
    this.#host = host;
  }

  recordRefusal(sender: string): void {
    this.#expected.set(sender, this.#host.now() + retryMs);
  }

  recordDelivery(sender: string): void {
    const untilMs = this.#expected.get(sender);
    if (untilMs === undefined) return;
    this.#expected.set(sender, Math.min(untilMs, this.#host.now() + followingMs));
  }

  /** True while a refused outbox is expected to deliver again. */
  get areExpected(): boolean {
    for (const [sender, untilMs] of this.#expected) {
      if (untilMs <= this.#host.now()) this.#expected.delete(sender);
    }
    return this.#expected.size > 0;
  }

  /**
   * Delays a direct add while a delivery is expected and the queue has room, for at most `limitMs`.
   */
  async letGoFirst(hasRoom: () => boolean, limitMs: number): Promise<void> {
    const untilMs = this.#host.now() + limitMs;
    while (this.areExpected && hasRoom() && this.#host.now() < untilMs) {
      await this.#host.sleep(pollMs);
    }
  }
}
