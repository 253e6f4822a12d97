/**
 * Postpones a planned move of a shard's primary while its state has slow work in progress, which
 * the move would abort. The shard moves anyway at a deadline:
 * - in a stop or a drain, at the node's `moveByMs`;
 * - in a leave, `handoverWorkMs` after the move was first wanted;
 * - otherwise, `maxPostponeMs` after the move was first wanted.
 */
import type { PlacementContext } from "./context.ts";
import type { Shard } from "../shard/shard.ts";

/** How long a move that only balances the hosts may be put off, in ms. */
const maxPostponeMs = 5 * 60_000;
/** How long before that limit the move becomes urgent, in ms. */
const urgentMs = 2 * 60_000;
/** A busy shard counts as recently busy for this long, in ms. It exceeds a tick plus a handover. */
const recentMs = 1500;

/** The wait of one shard for a moment to move. */
export class MoveWait {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  #wantedSinceMs: number | undefined;
  /** Since when calls that need a host with newer code have been waiting for the move. */
  #callsWaitSinceMs: number | undefined;
  #lastBusyMs = -Infinity;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** True if work has postponed the move so recently that the move may not have been tried yet. */
  get wasRecentlyBusy(): boolean {
    return this.#context.host.now() - this.#lastBusyMs < recentMs;
  }

  /**
   * Tells the state that the shard should move. Returns true if the state postpones the move.
   * @param areCallsWaiting true if calls wait for the move, because they need newer code.
   */
  postponeIfBusy(areCallsWaiting = false): boolean {
    if (this.#shard.primary === undefined) return false;
    const { host, moveByMs, handoverWorkMs } = this.#context;
    const nowMs = host.now();
    this.#wantedSinceMs ??= nowMs;
    if (areCallsWaiting) this.#callsWaitSinceMs ??= nowMs;
    const deadlineMs = moveByMs ?? this.#wantedSinceMs + (handoverWorkMs ?? maxPostponeMs);
    const leftMs = deadlineMs - nowMs;
    if (leftMs <= 0) return false;
    const isBusy = this.#shard.state.postponeMove?.({
      isUrgent: areCallsWaiting || moveByMs !== undefined || leftMs <= urgentMs,
      awaitedMs: this.#callsWaitedMs(nowMs),
      retry: () => this.#context.planLater(this.#shard),
    }) ?? false;
    if (isBusy) this.#lastBusyMs = nowMs;
    return isBusy;
  }

  /** Call this when no move is wanted, so that the next one may wait for the whole time. */
  reset(): void {
    this.#wantedSinceMs = undefined;
    this.#callsWaitSinceMs = undefined;
  }

  /**
   * Returns how long calls have waited for the move, so that the state can cut its work short. A
   * departing node does not say, because running work then gets all of its configured time.
   */
  #callsWaitedMs(nowMs: number): number | undefined {
    const { moveByMs, handoverWorkMs } = this.#context;
    const isDeparting = moveByMs !== undefined || handoverWorkMs !== undefined;
    if (isDeparting || this.#callsWaitSinceMs === undefined) return undefined;
    return nowMs - this.#callsWaitSinceMs;
  }
}
