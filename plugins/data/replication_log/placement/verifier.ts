/**
 * Keeps a restarted primary from leading until it has compared its log with another member's.
 *
 * Its disk may have lost acknowledged entries, and leading would then erase them on the backups
 * too. So it sends the members a _probe_ for the end of their logs, and one that is ahead leads
 * instead.
 */
import {
  isAheadOfCopy,
  type ShardMember,
  shardProbe,
  type ShardRecord,
  type ShardReject,
} from "@mycnet/protocols/replication";
import type { PlacementContext } from "./context.ts";
import type { Shard } from "../shard/shard.ts";

/** Probes the other members of one shard. */
export class ShardVerifier {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  /** The answers to the probes of `#epoch`, by copy id. */
  readonly #answers = new Map<number, ShardReject>();
  #epoch = 0;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Takes a member's answer to a probe. It has the form of a rejected append. */
  handleAnswer(answer: ShardReject): void {
    const shard = this.#shard;
    if (answer.epoch > this.#epoch) shard.seenEpoch = Math.max(shard.seenEpoch, answer.epoch);
    const isMember = shard.record?.members.some((it) => it.copy === answer.copy);
    if (answer.epoch === this.#epoch && isMember) this.#answers.set(answer.copy, answer);
    this.#context.planLater(shard);
  }

  /**
   * Returns the member that should lead, given a record that names this node as the primary.
   * Undefined while no other member has answered.
   */
  choose(record: ShardRecord, isTick: boolean): ShardMember | undefined {
    const { copy, number } = this.#shard;
    const [own, ...backups] = record.members;
    const others = backups.filter((it) => !it.lost);
    if (copy.isVerified || others.length === 0) return own;
    const isNewEpoch = record.epoch !== this.#epoch;
    if (isNewEpoch) this.#answers.clear();
    this.#epoch = record.epoch;
    // Every member has every committed entry, so one answer is enough.
    const heard = others.filter((it) => this.#answers.has(it.copy));
    if (heard.length > 0) {
      return heard.find((it) => isAheadOfCopy(this.#answers.get(it.copy)!, copy)) ?? own;
    }
    // Probes may be lost, so they are repeated at each tick.
    if (isNewEpoch || isTick) {
      for (const { node } of others) {
        this.#context.replicator.send(node, shardProbe(number, record));
      }
    }
    return undefined;
  }
}
