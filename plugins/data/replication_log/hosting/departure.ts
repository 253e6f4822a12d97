/**
 * Moves a log's shards away when this node stops or drains, so that callers need not wait for a
 * failover.
 *
 * The node only announces its intent, and ordinary placement makes the moves. This file waits for
 * them, within the time that the stop allows.
 */
import type { LogContext } from "./context.ts";
import type { Offer } from "./offer.ts";
import type { Planner } from "./planner.ts";

/** How long a node that stops waits for its shards to move, unless work delays them, in ms. */
const stopMs = 3000;
/** The last part of a drain's time is reserved for the handover itself, in ms. */
const handOverMs = 250;

/** This node's departure from one log. */
export class Departure {
  readonly #log: LogContext;
  readonly #offer: Offer;
  readonly #planner: Planner;
  /** See `PlacementContext.moveByMs`. */
  moveByMs: number | undefined;
  #hasLeft = false;

  constructor(log: LogContext, offer: Offer, planner: Planner) {
    this.#log = log;
    this.#offer = offer;
    this.#planner = planner;
  }

  /**
   * Hands this node's primaries over.
   * @param returns true if the node is expected back. Otherwise its backup copies move too.
   * @param workMs how long work in progress may postpone the moves.
   */
  async leave(timeoutMs: number, returns: boolean, workMs: number): Promise<void> {
    const { intent } = this.#offer;
    if (intent === "leaving" || (returns && intent === "stopping")) return;
    this.#offer.intent = returns ? "stopping" : "leaving";
    this.#planner.wake();
    const sinceMs = this.#log.host.now();
    const waitMs = workMs - Math.min(handOverMs, workMs / 2);
    this.moveByMs = sinceMs + waitMs;
    if (this.#log.state === undefined) return;
    this.#planner.planNow();
    const isDone = () =>
      this.#log.state === undefined ||
      this.#log.placers.every((it) =>
        !it.canHandOver && (returns || it.dependence !== "replaceable") &&
        // A shard that has no other host to move to finishes its work here.
        !it.moveWait.isPostponed()
      );
    using _stepAtDeadline = this.#log.host.after(waitMs, () => this.#log.planLater());
    const leftMs = () => sinceMs + timeoutMs - this.#log.host.now();
    // A node that returns gives up after `stopMs`, unless running work is what delays the moves.
    const isDelayed = () => this.#log.placers.some((it) => it.moveWait.wasPostponed);
    do {
      await this.#planner.until(isDone, Math.min(leftMs(), returns ? stopMs : Infinity));
    } while (!isDone() && leftMs() >= 1 && isDelayed());
    this.#hasLeft = true;
  }

  /** After `leave`, lets the shards that found no other host accept work again. */
  cancelMoves(): void {
    if (!this.#hasLeft) return;
    for (const { shard, canHandOver } of this.#log.placers) {
      if (shard.primary !== undefined && !canHandOver) shard.state.cancelMove?.();
    }
  }
}
