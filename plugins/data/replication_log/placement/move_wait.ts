/**
 * Postpones a planned move of a shard's primary while its state has slow work in progress, which
 * the move would abort. The wait is bounded by a drain's deadline, or else by `maxPostponeMs`.
 */
import type { PlacementContext } from "./context.ts";
import type { Shard } from "../shard/shard.ts";

/** How long a move that only balances the hosts may be put off, in ms. */
const maxPostponeMs = 5 * 60_000;
/** How long before that limit the move becomes urgent, in ms. */
const urgentMs = 2 * 60_000;
/** A postponement is recent for this long, in ms. It exceeds a tick plus a handover. */
const recentMs = 1500;

/** The wait of one shard for a moment to move. */
export class MoveWait {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  /** Since when a move has been wanted. */
  #sinceMs: number | undefined;
  /** Since when work has been waiting for the move. */
  #awaitedSinceMs: number | undefined;
  /** When the move was last postponed. */
  #postponedMs = -Infinity;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** True if the move was put off just now, so that it may not have been tried yet. */
  get wasPostponed(): boolean {
    return this.#context.host.now() - this.#postponedMs < recentMs;
  }

  /**
   * Returns true if the move should not start yet.
   * @param isAwaited true if work waits for the move.
   */
  isPostponed(isAwaited = false): boolean {
    if (this.#shard.primary === undefined) return false;
    const { host, moveByMs, handoverWorkMs } = this.#context;
    const nowMs = host.now();
    this.#sinceMs ??= nowMs;
    if (isAwaited) this.#awaitedSinceMs ??= nowMs;
    // In a drain, running work gets its configured time, however long other work has waited.
    const isDraining = moveByMs !== undefined || handoverWorkMs !== undefined;
    const awaitedSinceMs = isDraining ? undefined : this.#awaitedSinceMs;
    const deadlineMs = moveByMs ?? this.#sinceMs + (handoverWorkMs ?? maxPostponeMs);
    const leftMs = deadlineMs - nowMs;
    if (leftMs <= 0) return false;
    const isBusy = this.#shard.state.postponeMove?.({
      isUrgent: isAwaited || moveByMs !== undefined || leftMs <= urgentMs,
      awaitedMs: awaitedSinceMs === undefined ? undefined : nowMs - awaitedSinceMs,
      retry: () => this.#context.planLater(this.#shard),
    }) ?? false;
    if (isBusy) this.#postponedMs = nowMs;
    return isBusy;
  }

  /** Call this when no move is wanted, so that the next one may wait for the whole time. */
  reset(): void {
    this.#sinceMs = undefined;
    this.#awaitedSinceMs = undefined;
  }
}
