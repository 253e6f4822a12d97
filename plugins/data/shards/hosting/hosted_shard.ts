/**
 * One shard of a type on this host, as the replication log sees it.
 *
 * The log hands it committed entries and snapshots, which go to its stored copy. When the log makes
 * this host the primary, it builds the parts that serve calls. They last for that term. The public
 * methods implement `ShardState`, which describes them.
 */
import type { Deadlines, PendingMove, ShardPrimary } from "../../../../core/mod.ts";
import type { ShardLayout } from "../../../shared/shards/layout.ts";
import type { LocalCopy, ReadableState } from "../../../shared/shards/local_reads.ts";
import { Outbox } from "../outbox/outbox.ts";
import type { OutboxReceiver } from "../outbox/receiver.ts";
import type { HostedFeature, ShardFeature } from "../primary/feature.ts";
import type { Primary, PrimaryBase, TypeCode } from "../primary/primary.ts";
import { CopyReader } from "../reads/copy_reader.ts";
import { type RepairDependencies, ShardRepair } from "../repair/shard_repair.ts";
import { CutRows, type ShardCopy } from "../store/mod.ts";
import { Subscriptions } from "../term/subscriptions.ts";
import { Term } from "../term/term.ts";
import {
  ShardParticipant,
  type TransactionDependencies,
} from "../transactions/shard_participant.ts";

/**
 * After a crash, a new primary postpones planned moves for this long, in ms. It needs the time to
 * record which work was running in the crash. Its successor would see only a clean handover.
 */
const recoveryMs = 1000;

/** The dependencies that all shards of a type share. */
export interface ShardDependencies
  extends TransactionDependencies, Pick<PrimaryBase, "counters" | "isRunning">, RepairDependencies {
  readonly code: TypeCode;
  readonly features: ReadonlyMap<ShardFeature, HostedFeature<unknown>>;
  readonly deadlines: Deadlines;
  readonly receivers: Iterable<OutboxReceiver>;
  readonly self: () => { readonly cluster: string };
}

/** A primary with its features, such as indexes and history. */
export interface LedShard extends Primary {
  /** What each feature's `lead` has returned. */
  readonly featureParts: ReadonlyMap<ShardFeature, unknown>;
}

/** A copy of a shard, which is a backup unless it has a `primary`. */
export class HostedShard implements ReadableState {
  /** The last entry that the copy had applied when it was opened. */
  readonly sequence: number;
  readonly copy: ShardCopy;
  /** Set while this host is the shard's primary. */
  primary: LedShard | undefined;
  /** Undefined unless the log lets its copies be read. */
  reader: CopyReader | undefined;
  readonly #dependencies: ShardDependencies;
  readonly #layout: ShardLayout | undefined;
  /** When the latest term began. */
  #termStartedAt = 0;

  constructor(dependencies: ShardDependencies, copy: ShardCopy, layout?: ShardLayout) {
    this.#layout = layout;
    this.#dependencies = dependencies;
    this.copy = copy;
    this.sequence = copy.applied;
  }

  get readOptions(): string {
    return this.#dependencies.code.type.readOptions ?? "";
  }

  connect(local: LocalCopy): void {
    this.reader = new CopyReader(local.shard, this.copy, local, this.#layout);
  }

  apply(entry: Uint8Array, sequence: number): void {
    // A backup decodes entries later, in batches.
    if (this.primary === undefined) this.copy.defer(entry, sequence);
    else this.primary.term.apply(entry, sequence);
  }

  delayApply(entry: Uint8Array): Promise<unknown> | undefined {
    return this.copy.untilRoomFor(entry);
  }

  checkpoint(sequence: number): Promise<void> {
    return this.copy.checkpoint(sequence);
  }

  snapshot(advance: () => void = () => {}): AsyncIterable<Uint8Array> {
    return this.copy.snapshot(advance);
  }

  isThrottled(): boolean {
    return this.copy.isThrottled;
  }

  clear(): Promise<void> {
    return this.copy.clear();
  }

  load(chunk: Uint8Array): Promise<void> {
    return this.copy.load(chunk);
  }

  lead(log: ShardPrimary): void {
    if (log.signal.aborted) return;
    this.copy.catchUp();
    this.#termStartedAt = this.#now();
    const primary = this.#createPrimary(log);
    primary.term.resume();
    primary.repair.restart();
    this.primary = primary;
    log.signal.addEventListener("abort", () => {
      // A later term may have replaced this one already.
      if (this.primary === primary) this.primary = undefined;
    }, { once: true });
  }

  postponeMove(move: PendingMove): boolean {
    const term = this.primary?.term;
    if (term === undefined) return false;
    if (!move.isUrgent && this.#isRecovering(term)) return true;
    // The next primary would start a repair from its beginning.
    if (!move.isUrgent && term.needsRepair) return true;
    return term.handlers.postpone(move);
  }

  cancelMove(): void {
    this.primary?.term.handlers.cancelMove();
  }

  async quiesce(): Promise<void> {
    if (this.primary === undefined) return;
    const { term, participant } = this.primary;
    term.close();
    for (const part of term.parts) part.close?.();
    participant.close();
    await term.locks.idle();
  }

  #createPrimary(log: ShardPrimary): LedShard {
    const { code, features, counters, deadlines, receivers, isRunning } = this.#dependencies;
    const { type } = code;

    // What every kind of data has: locks and commits, point-in-time rows for `mycnet backup`,
    // watches, messages to other shards, and transactions.
    const term = new Term(type, log, this.copy, deadlines, this.#layout);
    const cut = new CutRows(type, term, isRunning);
    const subscriptions = new Subscriptions(type.host, type.name, term);
    const outbox = term.add(new Outbox(type, term, receivers));
    const parts = { type, term, subscriptions, outbox };
    const participant = new ShardParticipant({ ...this.#dependencies, ...parts });
    const base = { ...parts, cut, participant, counters, isRunning };

    // The code of the type: the handlers of sessions, or an engine.
    const runner = code.start(base);
    const repair = new ShardRepair(
      { ...this.#dependencies, ...base },
      (rows, signal) => runner.repair(rows, signal),
    );

    // A feature gets the whole primary, including the features before it.
    const featureParts = new Map<ShardFeature, unknown>();
    const primary = { ...base, runner, repair, featureParts };
    for (const [feature, hosted] of features) featureParts.set(feature, hosted.lead(primary));
    return primary;
  }

  #isRecovering(term: Term): boolean {
    return term.mayFollowCrash && this.#now() - this.#termStartedAt < recoveryMs;
  }

  #now(): number {
    return this.#dependencies.code.type.host.now();
  }
}
