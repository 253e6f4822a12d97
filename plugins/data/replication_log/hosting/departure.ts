/**
 * Moves a log's shards away when this node stops or drains, so that callers need not wait for a
 * failover.
 *
 * The node only announces its intent. Each shard's placer then makes the moves. This file waits for
 * them:
 * - A "stopping" node is expected back, so it only hands over the shards that it leads.
 * - A "leaving" node is not. It also waits for a new copy of each shard that cannot commit without
 *   this node's copy.
 *
 * A move aborts the shard's running work, so a busy shard may postpone it for a while. For a stop
 * with a `workMs` of 10 s and a `timeoutMs` of 15 s:
 *
 * ```text
 *    0 s     Idle shards move. Busy shards postpone their moves.
 *    3 s     The node stops waiting, unless a shard is busy. It decides again every 3 s.
 *    9.75 s  `moveByMs`: busy shards move too.
 *   15 s     The node stops waiting in any case.
 * ```
 */
import type { ShardPlacer } from "../placement/placer.ts";
import type { LogContext } from "./context.ts";
import type { Offer } from "./offer.ts";
import type { Planner } from "./planner.ts";

/** How long a stopping node waits for its shards to move, unless one of them is busy, in ms. */
const stopWaitMs = 3000;
/** The last part of the time for running work is reserved for the handover itself, in ms. */
const handoverMs = 250;

/** "stopping" if the node is expected back, and "leaving" if it is not. */
export type DepartureIntent = "stopping" | "leaving";

/** This node's departure from one log. */
export class Departure {
  readonly #log: LogContext;
  readonly #offer: Offer;
  readonly #planner: Planner;
  /** Set once the node departs: the time at which shards move even if they are busy. */
  moveByMs: number | undefined;
  #hasFinishedWaiting = false;

  constructor(log: LogContext, offer: Offer, planner: Planner) {
    this.#log = log;
    this.#offer = offer;
    this.#planner = planner;
  }

  /**
   * Announces the intent, and waits until the shards have moved or the time is up.
   * @param workMs how long running work may postpone the moves.
   */
  async leave(intent: DepartureIntent, timeoutMs: number, workMs: number): Promise<void> {
    // A stop may turn into a leave, but not the other way round.
    if (this.#offer.intent === intent || this.#offer.intent === "leaving") return;
    this.#offer.intent = intent;
    this.#planner.wake();
    const nowMs = this.#log.host.now();
    const postponeMs = workMs - Math.min(handoverMs, workMs / 2);
    this.moveByMs = nowMs + postponeMs;
    if (!this.#isServing) return;
    this.#planner.planNow();
    using _moveBusyShards = this.#log.host.after(postponeMs, () => this.#log.planLater());
    const deadlineMs = nowMs + timeoutMs;
    const leftMs = () => deadlineMs - this.#log.host.now();
    const roundMs = intent === "stopping" ? stopWaitMs : Infinity;
    do {
      await this.#planner.until(() => !this.#hasPendingMoves(intent), Math.min(leftMs(), roundMs));
    } while (this.#hasPendingMoves(intent) && leftMs() >= 1 && this.#hasBusyShard);
    this.#hasFinishedWaiting = true;
  }

  /** After `leave`, lets the shards that found no other host accept work again. */
  cancelMoves(): void {
    if (!this.#hasFinishedWaiting) return;
    for (const { shard, canHandOver } of this.#log.placers) {
      if (shard.primary !== undefined && !canHandOver) shard.state.cancelMove?.();
    }
  }

  /** False if the log is closed or broken on this node, which then cannot hand anything over. */
  get #isServing(): boolean {
    return this.#log.state !== undefined;
  }

  get #hasBusyShard(): boolean {
    return this.#log.placers.some((it) => it.moveWait.wasRecentlyBusy);
  }

  #hasPendingMoves(intent: DepartureIntent): boolean {
    return this.#isServing && this.#log.placers.some((it) => hasPendingMove(it, intent));
  }
}

/** True if the departing node should still wait for this shard. */
function hasPendingMove(placer: ShardPlacer, intent: DepartureIntent): boolean {
  // This node is still the primary, and another host can take over.
  if (placer.canHandOver) return true;
  // The shard cannot commit without this node's copy, until another host has received one.
  if (intent === "leaving" && placer.dependence === "replaceable") return true;
  // No host can take over. If this node is the primary, the running work should finish here.
  return placer.moveWait.postponeIfBusy();
}
