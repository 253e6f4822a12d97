/**
 * Lets an idle primary drop a dead backup later, or at its next entry or read.
 *
 * So the shards that have work or need a new primary do not queue behind the idle ones, and a host
 * that restarts in time stays a member. A drop needs the coordination store, which may fail next, so
 * nothing waits on a host that can write all its records in a few transactions.
 */
import type { ShardMember } from "@mycnet/protocols/replication";
import type { PlacementContext } from "./context.ts";
import { maxBatchRecords } from "../records/record_batch.ts";
import type { Shard } from "../shard/shard.ts";

/** A drop waits between one and two times this, and for the shard's next step. In ms. */
const waitMs = 1800;
/** On a host with at most so many shards, no drop waits. */
const fewShards = 4 * maxBatchRecords;

/** The wait of one shard for a moment to drop backups. */
export class DropWait {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  #sinceMs: number | undefined;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Call this before each step. A wait that the step does not renew is over. */
  beginStep(): void {
    if (!this.#shard.plansOnWork) this.#sinceMs = undefined;
    this.#shard.plansOnWork = false;
  }

  /** Returns true if the change to these members only drops dead ones, and should not start yet. */
  isPostponed(next: readonly ShardMember[]): boolean {
    const shard = this.#shard;
    const context = this.#context;
    if (!shard.primary?.isIdle || context.hostedShards <= fewShards) return false;
    const { members, shards } = shard.record!;
    const dropped = members.filter((it) => !next.some(({ copy }) => copy === it.copy));
    const isAdding = next.length + dropped.length > members.length;
    // One that is only silent may be running, and would take the shard over meanwhile.
    if (isAdding || !dropped.every((it) => context.hasEnded(it.node))) return false;
    const nowMs = context.host.now();
    this.#sinceMs ??= nowMs;
    // The idle shards of a log do not all write at once.
    shard.plansOnWork = nowMs - this.#sinceMs < waitMs * (1 + shard.number / shards);
    return shard.plansOnWork;
  }
}
