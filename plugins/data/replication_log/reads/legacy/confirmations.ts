/**
 * Confirms reads in a cluster of format 7: asks the other copies of each shard whether this node is
 * still the primary, and answers them. From format 8 on, `reads/` takes its place.
 *
 * Neither side waits for a disk, and all questions of a turn to one host share a message.
 */
import type { ShardConfirmation, ShardMessage } from "@mycnet/protocols/replication";
import type { Flushable, Flusher } from "../../flow_control/flusher.ts";
import type { Shard, ShardOwner } from "../../shard/shard.ts";
import { leaseMs } from "../../legacy/lease.ts";

/** The dependencies of {@linkcode Confirmations}. */
export interface ConfirmationDependencies {
  readonly owner: ShardOwner;
  readonly flusher: Flusher;
  /** True if a node can be asked now. */
  readonly canSend: (node: string) => boolean;
  readonly usesLegacyLeases: () => boolean;
  /** Adds messages to the channel's next flush. */
  queue(node: string, messages: readonly ShardMessage[]): void;
  advance(shard: Shard): void;
}

/** The confirmations of one log's shards. */
export class Confirmations implements Flushable {
  readonly #dependencies: ConfirmationDependencies;
  #due = new Set<Shard>();
  #asked: Iterable<Shard> = [];
  /** The shards that have answered under a lease since the last renewal. They renew together. */
  #leased = new Set<Shard>();

  constructor(dependencies: ConfirmationDependencies) {
    this.#dependencies = dependencies;
  }

  /** See `ShardPrimary.confirmed`. */
  confirm(shard: Shard): Promise<void> | undefined {
    if (this.#useLease(shard)) return undefined;
    const { waiters } = shard.term!.legacyReads;
    if (waiters.unsealed !== undefined) return waiters.unsealed;
    this.#askSoon(shard);
    return waiters.open();
  }

  /** Starts a round of a shard at the end of this turn. */
  #askSoon(shard: Shard): void {
    this.#due.add(shard);
    this.#dependencies.flusher.flushSoon(this);
  }

  /** Returns true if a lease covers a read that has just ended, and renews the lease in time. */
  #useLease(shard: Shard): boolean {
    const state = shard.term!.legacyReads.lease.check();
    if (state === "none" || !this.#dependencies.usesLegacyLeases()) return false;
    this.#leased.add(shard);
    if (state === "expiring") {
      for (const it of this.#leased) this.#askSoon(it);
      this.#leased = new Set();
    }
    return true;
  }

  collect(): void {
    const { owner, canSend, usesLegacyLeases, queue } = this.#dependencies;
    const wantedMs = usesLegacyLeases() ? leaseMs : 0;
    const questions = new Map<string, ShardConfirmation[] | undefined>();
    const newList = (node: string): ShardConfirmation[] | undefined =>
      canSend(node) ? [] : undefined;
    const send = (node: string, question: ShardConfirmation): boolean => {
      const list = questions.getOrInsertComputed(node, newList);
      list?.push(question);
      return list !== undefined;
    };
    this.#asked = this.#due;
    this.#due = new Set();
    for (const shard of this.#asked) {
      const { leader, term } = shard;
      if (leader === undefined || term === undefined) continue;
      const round = leader.nextReadRound(wantedMs, send);
      term.legacyReads.waiters.seal(0, round);
      if (wantedMs > 0) term.legacyReads.lease.request(round);
      if (leader.hasAppends) owner.flushLater(shard);
    }
    for (const [node, list] of questions) if (list !== undefined) queue(node, list);
  }

  /** A shard without backups gets no answer, and is confirmed here. */
  apply(): void {
    for (const shard of this.#asked) this.#dependencies.advance(shard);
  }
}

/** Returns a copy's answer to a question. Without one, the primary asks again in an append. */
export function answerConfirmation(
  shard: Shard,
  question: ShardConfirmation,
): ShardMessage | undefined {
  const { copy, record } = shard;
  if (question.epoch < copy.epoch) return copy.rejectOldEpoch();
  if (question.copy !== copy.id || !copy.follows(question.epoch)) return undefined;
  // Otherwise a primary that has missed its replacement could keep its successor waiting for ever.
  const isReplaced = record !== undefined && record.epoch > question.epoch;
  const isGranted = question.leaseMs === leaseMs && !isReplaced;
  if (isGranted) shard.promiseNotToLead();
  return { ...question, kind: "confirmed", leaseMs: isGranted ? leaseMs : 0 };
}
