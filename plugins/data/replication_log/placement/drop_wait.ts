/**
 * Postpones the removal of a dead backup from an idle shard, until a timeout or the shard's next
 * entry or read.
 *
 * When a host dies, all its shards change their records at once. With the wait, busy shards and
 * failovers do not queue behind idle shards, and a host that restarts in time stays a member. The
 * risk is that the coordination store fails meanwhile, since the removal needs it. So a host with
 * few shards, whose records fit in a few transactions, does not wait.
 */
import type { ShardMember } from "@mycnet/protocols/replication";
import type { PlacementContext } from "./context.ts";
import { maxBatchRecords } from "../records/record_batch.ts";
import type { Shard } from "../shard/shard.ts";

/** The shortest wait, in ms. Shards with higher numbers wait up to twice as long. */
const waitMs = 1800;
/** On a host with at most this many shards, nothing is postponed. */
const fewShards = 4 * maxBatchRecords;

/** The wait of one shard for a moment to drop backups. */
export class DropWait {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  /** When the removal was first postponed. */
  #sinceMs: number | undefined;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /**
   * Call this before each placement step. The wait ends unless the step calls `postponeIfIdle` again.
   */
  beginStep(): void {
    // The flag is set while a removal is postponed. The shard clears it at an entry or a read.
    if (!this.#shard.needsStepOnWork) this.#sinceMs = undefined;
    this.#shard.needsStepOnWork = false;
  }

  /** Returns true if the change to these members only drops dead ones, and should not start yet. */
  postponeIfIdle(next: readonly ShardMember[]): boolean {
    const shard = this.#shard;
    const context = this.#context;
    if (!shard.primary?.isIdle || context.hostedShards <= fewShards) return false;
    const { members, shards } = shard.record!;
    const dropped = members.filter((it) => !next.some(({ copy }) => copy === it.copy));
    const keptCount = members.length - dropped.length;
    const isAdding = next.length > keptCount;
    // A backup that is merely silent may be running, and would take the shard over meanwhile.
    if (isAdding || !dropped.every((it) => context.hasEnded(it.node))) return false;
    const nowMs = context.host.now();
    this.#sinceMs ??= nowMs;
    // The idle shards of a log do not all write at once.
    const ownWaitMs = waitMs * (1 + shard.number / shards);
    const isPostponed = nowMs - this.#sinceMs < ownWaitMs;
    shard.needsStepOnWork = isPostponed;
    return isPostponed;
  }
}
