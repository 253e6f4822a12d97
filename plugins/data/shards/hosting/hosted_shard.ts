/** One shard of a session type, as the replication log sees it. */
import type { Deadlines, PendingMove, ShardPrimary, ShardState } from "../../../../core/mod.ts";
import type { EngineDefinition } from "../engines/engine.ts";
import type { QueryScheduler } from "../queries/query_scheduler.ts";
import { CutRows } from "../store/cuts/cut_rows.ts";
import { bulkBlockOf } from "../store/replication/bulk_entry.ts";
import type { PendingChange } from "../store/replication/change_batch.ts";
import type { ShardCopy } from "../store/copy/shard_copy.ts";
import { ShardConsumers } from "../../sessions/history/shard_consumers.ts";
import { ShardHistory } from "../../sessions/history/shard_history.ts";
import { Trimmer } from "../../sessions/history/trimmer.ts";
import { type IndexDependencies, PrimaryIndexes } from "../../sessions/indexes/primary_indexes.ts";
import {
  ShardParticipant,
  type TransactionDependencies,
} from "../transactions/shard_participant.ts";
import { Calls } from "../../sessions/calls/calls.ts";
import { Reads } from "../../sessions/calls/reads.ts";
import { Subscriptions } from "../term/subscriptions.ts";
import { EngineRunner } from "../engines/engine_runner.ts";
import { Outbox } from "../outbox/outbox.ts";
import { ShardRepair } from "../repair/shard_repair.ts";
import { Term } from "../term/term.ts";
import { Scheduler, type SchedulerDependencies } from "../../sessions/timers/scheduler.ts";

/**
 * How long a shard stays after a crash, in ms. It records which work was running in that crash, of
 * which a primary that gets it by a handover would know nothing.
 */
const recoveryMs = 1000;

/** The dependencies that all shards of a type share. */
export interface ShardDependencies
  extends
    TransactionDependencies,
    Pick<SchedulerDependencies, "type" | "counters" | "log" | "self" | "timerSlots" | "suspects"> {
  readonly deadlines: Deadlines;
  readonly queries: QueryScheduler;
  /** Checks whether a backup or restore is still running. */
  readonly isRunning: (run: number) => Promise<boolean>;
  readonly engine?: EngineDefinition | undefined;
  readonly indexes: IndexDependencies;
}

/** The state that exists only while this node is the shard's primary. */
export interface Primary extends Pick<ShardDependencies, "type" | "isRunning"> {
  readonly term: Term;
  readonly cut: CutRows;
  readonly calls: Calls;
  readonly reads: Reads;
  readonly subscriptions: Subscriptions;
  readonly scheduler: Scheduler;
  readonly participant: ShardParticipant;
  readonly outbox: Outbox;
  readonly engine: EngineRunner | undefined;
  readonly repair: ShardRepair;
  readonly indexes: PrimaryIndexes;
  readonly history: ShardHistory;
  readonly consumers: ShardConsumers;
}

/** A copy of a shard, which is a backup unless it has a `primary`. */
export class HostedShard implements ShardState {
  readonly sequence: number;
  readonly copy: ShardCopy;
  primary: Primary | undefined;
  readonly #dependencies: ShardDependencies;
  #ledSinceMs = 0;

  constructor(dependencies: ShardDependencies, copy: ShardCopy) {
    this.#dependencies = dependencies;
    this.copy = copy;
    this.sequence = copy.applied;
  }

  apply(entry: Uint8Array, sequence: number): void {
    if (this.primary === undefined) return this.copy.defer(entry, sequence);
    // A restore's rows need no attention here, since all of the shard is looked at when it opens.
    const block = bulkBlockOf(entry);
    if (block !== undefined) return this.copy.applyBlock(block, sequence);
    const { term, scheduler, outbox, engine } = this.primary;
    const changes: readonly PendingChange[] = term.take(sequence) ??
      [this.copy.decode(entry, sequence)];
    this.copy.applyAll(changes, sequence);
    for (const { rows, onCommit } of changes) {
      for (const row of rows) {
        scheduler.scanAt(row.due);
        outbox.committed(row);
      }
      engine?.committed(rows);
      onCommit?.();
    }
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
    const { type, counters, deadlines, isRunning, engine: definition } = this.#dependencies;
    this.#ledSinceMs = type.host.now();
    const term = new Term(type, log, this.copy, deadlines);
    const cut = new CutRows(type, term, isRunning);
    const subscriptions = new Subscriptions(type.host, type.name, term);
    const outbox = new Outbox(type, term);
    const indexes = new PrimaryIndexes(type, term, this.#dependencies.indexes, () => participant);
    const history = new ShardHistory(type, term);
    const consumers = new ShardConsumers(history);
    new Trimmer(history).start();
    const calls = new Calls(type, term, subscriptions, counters, outbox, indexes.admission);
    const participant: ShardParticipant = new ShardParticipant({
      ...this.#dependencies,
      term,
      calls,
      subscriptions,
      indexes: indexes.own,
    });
    const scheduler = new Scheduler({ ...this.#dependencies, term, calls, subscriptions });
    const reads = new Reads(term, calls, participant);
    const engine = definition &&
      new EngineRunner(
        type,
        term,
        participant.outcomes,
        subscriptions,
        definition,
        this.#dependencies.queries,
      );
    const parts = {
      term,
      cut,
      calls,
      reads,
      subscriptions,
      scheduler,
      participant,
      outbox,
      engine,
      indexes,
    };
    const repair = new ShardRepair({ type, ...parts }, definition?.repair);
    const primary = this.primary = { type, isRunning, repair, history, consumers, ...parts };
    log.signal.addEventListener("abort", () => {
      if (this.primary === primary) this.primary = undefined;
    }, { once: true });
  }

  postponeMove(move: PendingMove): boolean {
    const term = this.primary?.term;
    if (term === undefined) return false;
    const isRecovering = term.mayFollowCrash &&
      this.#dependencies.type.host.now() - this.#ledSinceMs < recoveryMs;
    // The next primary would start a repair from its beginning.
    const prefersToStay = isRecovering || term.needsRepair;
    return (prefersToStay && !move.isUrgent) || term.handlers.postpone(move);
  }

  cancelMove(): void {
    this.primary?.term.handlers.cancelMove();
  }

  async quiesce(): Promise<void> {
    const term = this.primary?.term;
    if (term === undefined) return;
    term.close();
    this.primary!.engine?.restart();
    this.primary!.participant.close();
    await term.locks.idle();
  }
}
