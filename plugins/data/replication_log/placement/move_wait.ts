/** Lets a shard's state put off a planned move while slow work finishes, within a bound. */
import type { PlacementContext } from "./context.ts";
import type { Shard } from "../shard/shard.ts";

/** How long a move that only balances the hosts may be put off, in ms. */
const maxPostponeMs = 5 * 60_000;
/** How long before that limit the move becomes urgent, in ms. */
const urgentMs = 2 * 60_000;
/** More than a tick and a handover take, in ms. */
const recentMs = 1500;

/** The wait of one shard for a moment to move. */
export class MoveWait {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  #sinceMs: number | undefined;
  #awaitedSinceMs: number | undefined;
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
    // A drain gives running work the time that it is configured with.
    const awaitedSinceMs = (moveByMs ?? handoverWorkMs) === undefined
      ? this.#awaitedSinceMs
      : undefined;
    const leftMs = (moveByMs ?? this.#sinceMs + (handoverWorkMs ?? maxPostponeMs)) - nowMs;
    if (leftMs <= 0) return false;
    const isBusy = this.#shard.state.postponeMove?.({
      isUrgent: isAwaited || moveByMs !== undefined || leftMs <= urgentMs,
      awaitedMs: awaitedSinceMs === undefined ? undefined : nowMs - awaitedSinceMs,
      retry: () => this.#context.planLater(this.#shard),
    }) ?? false;
    if (isBusy) this.#postponedMs = nowMs;
    return isBusy;
  }

  /** No move is wanted, so the next one gets the whole time. */
  reset(): void {
    this.#sinceMs = undefined;
    this.#awaitedSinceMs = undefined;
  }
}
