/**
 * Makes the runs of a shard consistent after some of its rows were lost with a damaged disk, and an
 * operator has chosen to go on without them. ../state/store.ts lists the rows.
 *
 * The rows of the runs are the truth, and the indexes and counts are derived from them again. A run
 * that has lost the record of a step becomes stuck, because a replay would repeat that step. Any
 * other unfinished run becomes stuck before its next transaction (../run/restores.ts).
 *
 * Temporary `repair/<number>` rows mark the numbers of the surviving runs and signals, so that
 * orphaned rows can be found without keeping those numbers in memory.
 *
 * The methods are generators that yield between small pieces of work.
 */
import { checkFormat } from "../../../shared/storage/formats.ts";
import type { DamagedShard } from "../../shards/engines/engine.ts";
import { visitKeys } from "../../shards/engines/repair.ts";
import { ordered, Table } from "../../shards/engines/table.ts";
import type { RepairSteps } from "../../shards/repair/damaged_rows.ts";
import type { WorkflowContext } from "../run/task.ts";
import { type EarlyRow, unclaimedRowOf } from "../state/early_signals.ts";
import { layouts } from "../state/layouts.ts";
import {
  countOutcomes,
  isFinished,
  runLabel,
  type RunRecord,
  runStates,
  type StepRecord,
} from "../state/records.ts";
import { expiryRowOf, type Reply } from "../state/replies.ts";
import { rowGroupOf } from "../state/shard_keys.ts";
import { type Meta, newMeta, type WatchedQueue } from "../state/store.ts";

/** The length of each of the two numbers with which the key of an index row ends. */
const positionLength = 11;
const stuckReason = "the record of a step was lost with a damaged disk, so that step may or may " +
  "not have taken effect; a retry runs it again with the same idempotency key";

interface StepFindings {
  /** The indexes of the missing steps before the run's last one. */
  readonly gaps: number[];
  /** True if the run may have lost a step or a commit row, also one that leaves no gap. */
  readonly isDamaged: boolean;
  /** The number of outcomes that the run is known to have had. */
  readonly outcomes: number;
}

/** Repairs all runs of a shard. */
export function repairRuns(workflow: WorkflowContext, shard: DamagedShard): RepairSteps {
  return new RunRepair(workflow, shard).repairShard();
}

class RunRepair {
  readonly #workflow: string;
  readonly #shard: DamagedShard;
  readonly #prefix: string;
  readonly #table: Table;
  readonly #meta: Meta;

  constructor({ name, shardCount }: WorkflowContext, shard: DamagedShard) {
    this.#workflow = name;
    this.#shard = shard;
    this.#prefix = rowGroupOf(shard.number, shardCount);
    this.#table = new Table(shard, this.#prefix, layouts);
    const fresh = newMeta(shard.number, shardCount);
    this.#meta = { ...fresh, ...this.#table.get("meta"), counts: fresh.counts, versions: {} };
    checkFormat("workflow runs", `shard ${shard.number}`, this.#meta.format);
  }

  *repairShard(): RepairSteps {
    const table = this.#table;
    yield* this.#deleteAll("repair/");
    yield* this.#reportLostRuns();
    for (const id of this.#keys("run/")) yield* this.#repairRun(table.get(`run/${id}`)!);
    yield* this.#repairStagedMessages();
    yield* this.#repairEarlySignals();
    table.set("meta", this.#meta);
    table.flush(undefined);
    yield* this.#deleteOrphans();
    yield* this.#rebuildReplyIndex();
    yield* this.#deleteAll("trash/");
    yield* this.#deleteAll("repair/");
  }

  /** Also deletes the index rows that match no run. */
  *#reportLostRuns(): RepairSteps {
    const report = (id: string): void => this.#shard.report(this.#label(id));
    yield* visitKeys(this.#table, this.#lostKeys("run/"), report);
    for (const state of runStates) {
      yield* this.#visit(`${state}/`, (key) => this.#checkEntry(`${state}/${key}`));
    }
  }

  *#repairStagedMessages(): RepairSteps {
    yield* visitKeys(this.#table, this.#lostKeys("staged/"), (key) => {
      const transaction = key.slice(0, key.lastIndexOf("."));
      this.#shard.report(`what the transaction ${transaction} sent to runs of "${this.#workflow}"`);
    });
    const [staged] = this.#keys("staged/");
    if (staged !== undefined) this.#meta.hasStaged = true;
  }

  /** Deletes the rows whose run is gone. */
  *#deleteOrphans(): RepairSteps {
    const table = this.#table;
    for (const prefix of ["step/", "commit/", "signal/"]) {
      yield* this.#visit(prefix, (key) => {
        // Each of these keys starts with a run's or a signal's number.
        const number = parseInt(key);
        if (!table.get(`repair/${number}`)) table.set(prefix + key, undefined);
      });
    }
    yield* this.#visit("status/", (id) => {
      if (table.get(`run/${id}`) === undefined) table.set(`status/${id}`, undefined);
    });
  }

  /** Rebuilds the index by which replies expire. */
  *#rebuildReplyIndex(): RepairSteps {
    yield* this.#deleteAll("replies/");
    yield* this.#visit("reply/", (ticket) => {
      const reply = this.#table.get<Reply>(`reply/${ticket}`)!;
      this.#table.set(expiryRowOf(ticket, reply), [ticket, reply.expiresAt]);
    });
  }

  *#repairEarlySignals(): RepairSteps {
    const table = this.#table;
    const report = (id: string): void =>
      this.#shard.report(`signals that waited for ${this.#label(id)}: send them again`);
    yield* visitKeys(table, this.#lostKeys("early/"), report);
    yield* this.#deleteAll("unclaimed/");
    yield* this.#visit("early/", (id) => {
      const early = table.get<EarlyRow>(`early/${id}`)!;
      table.set(unclaimedRowOf(early), id);
      this.#meta.hasEarlySignals = true;
      for (const { row } of early.signals) {
        if (table.get(`signal/${row}`) === undefined) report(id);
        table.set(`repair/${row}`, true);
        this.#meta.number = Math.max(this.#meta.number, row);
      }
    });
  }

  /** Deletes an index row unless its run exists and is listed there. */
  #checkEntry(entry: string): void {
    const id = this.#table.get<string>(entry)!;
    const run = this.#table.get<RunRecord>(`run/${id}`);
    if (run === undefined) this.#shard.report(this.#label(id));
    if (run?.entry !== entry) this.#table.set(entry, undefined);
  }

  *#repairRun(run: RunRecord): RepairSteps {
    const table = this.#table;
    const { gaps, isDamaged, outcomes } = yield* this.#inspectSteps(run);
    if (isDamaged) this.#markDamaged(run, outcomes);
    // Steps are read up to the first missing row, and their indexes name commits and children.
    for (const index of gaps) table.set(`step/${run.number}.${index}`, placeholder(run, index));
    this.#dropLostSignals(run);
    if (!isFinished(run)) {
      // The copy may be older than the sessions that the run's transactions have changed.
      run.mayRepeat = true;
      table.set(`run/${run.id}`, run);
    }
    if (table.get(run.entry!) === undefined) table.set(run.entry!, run.id);
    this.#count(run);
    table.flush(undefined);
    yield;
  }

  /** Finds out what a run has lost, and makes its surviving job steps watch their queues again. */
  *#inspectSteps(run: RunRecord): Generator<void, StepFindings> {
    const prefix = `step/${run.number}.`;
    const found = new Set<number>();
    // If the damage hides which rows are gone, any unfinished run may have lost its last step.
    const mayHaveLostLastStep = this.#shard.hasUnnamedLosses && !isFinished(run);
    let isDamaged = this.#hasLost(prefix) || mayHaveLostLastStep;
    let outcomes = 0;
    // The ending names the steps that failed the run, so those must exist too.
    let last = Math.max(-1, ...run.ending?.steps ?? []);
    for (const key of this.#keys(prefix)) {
      const step = this.#table.get<StepRecord>(prefix + key)!;
      found.add(step.index);
      last = Math.max(last, step.index);
      outcomes = Math.max(outcomes, countOutcomes([step]));
      const isWatchedJob = step.kind === "job" && step.watchEpoch !== undefined;
      if (isWatchedJob && step.target) this.#watchAgain(step.target.name);
      if (this.#hasLostOpenCommit(run, step)) isDamaged = true;
      yield;
    }
    const gaps = Array.from({ length: last + 1 }, (_, at) => at).filter((it) => !found.has(it));
    return { gaps, isDamaged: isDamaged || gaps.length > 0, outcomes };
  }

  /** Only its commit row tells whether a transaction's attempt in flight has committed. */
  #hasLostOpenCommit(run: RunRecord, step: StepRecord): boolean {
    const isOpen = step.kind === "transaction" && (step.undo ?? step).endedAt === undefined;
    return isOpen && this.#hasLost(`commit/${run.number}.${step.index}.`);
  }

  /**
   * Makes the steps that wait for a queue's jobs ask for their outcomes again, which may be lost.
   * The empty strings match nothing that a step or the queue has, so this looks like a restore.
   */
  #watchAgain(queue: string): void {
    this.#meta.hasQueues = true;
    this.#table.set(`queue/${queue}`, { epoch: "", history: "" } satisfies WatchedQueue);
  }

  #markDamaged(run: RunRecord, outcomes: number): void {
    const { time } = this.#shard;
    const what = this.#shard.hasUnnamedLosses ? "perhaps steps" : "steps";
    const consequence = isFinished(run)
      ? `stays ${run.state}`
      : "is stuck until you retry it, or cancel it with force";
    this.#shard.report(`${what} of ${this.#label(run.id)}: the run ${consequence}`);
    run.hasLostSteps = true;
    if (!isFinished(run)) {
      this.#table.set(run.entry!, undefined);
      // An index entry is `<state>/<time><number>`. The new one keeps the number, which is unique.
      const entryNumber = run.entry!.slice(-positionLength);
      run.entry = `stuck/${ordered(time)}${entryNumber}`;
      run.state = "stuck";
      run.reason = stuckReason;
      run.changedAt = time;
      run.wakesAt = undefined;
      // The lost step ends again, and so in another order.
      run.retriedAfter = outcomes;
    }
    this.#table.set(`run/${run.id}`, run);
  }

  #dropLostSignals(run: RunRecord): void {
    for (const signal of run.inbox ?? []) {
      const { name, row } = signal;
      if (this.#table.get(`signal/${row}`) !== undefined) continue;
      this.#shard.report(
        `a signal "${name}" to ${this.#label(run.id)}: send it again, with a new idempotency key`,
      );
      run.inbox = run.inbox!.filter((it) => it !== signal);
      this.#table.set(`run/${run.id}`, run);
    }
  }

  /** Adds a run to `meta`, and marks its numbers as used. */
  #count(run: RunRecord): void {
    const meta = this.#meta;
    const numbers = [run.number, ...(run.inbox ?? []).map((it) => it.row)];
    for (const number of numbers) this.#table.set(`repair/${number}`, true);
    const entryNumber = parseInt(run.entry!.slice(-positionLength), 36);
    meta.number = Math.max(meta.number, entryNumber, ...numbers);
    meta.counts[run.state]++;
    if (run.state === "blocked") meta.blockedAt = Math.max(meta.blockedAt, run.changedAt);
    if (!isFinished(run)) meta.versions[run.version] = (meta.versions[run.version] ?? 0) + 1;
  }

  #keys(prefix: string): Iterable<string> {
    return this.#shard.keys(`${this.#prefix}/${prefix}`);
  }

  #lostKeys(prefix: string): Iterable<string> {
    return this.#shard.lostKeys(`${this.#prefix}/${prefix}`);
  }

  #hasLost(prefix: string): boolean {
    const [first] = this.#lostKeys(prefix);
    return first !== undefined;
  }

  #visit(prefix: string, visit: (key: string) => void): RepairSteps {
    return visitKeys(this.#table, this.#keys(prefix), visit);
  }

  #deleteAll(prefix: string): RepairSteps {
    return this.#visit(prefix, (key) => this.#table.set(prefix + key, undefined));
  }

  #label(id: string): string {
    return runLabel(this.#workflow, id);
  }
}

/**
 * Returns a step that fills a gap, and that no body reaches. Its kind is `transaction`, so that the
 * deletion of the run also deletes the commit row that the lost step may have.
 */
function placeholder({ startedAt }: RunRecord, index: number): StepRecord {
  const name = `(lost step ${index})`;
  return { name, kind: "transaction", index, startedAt, endedAt: startedAt, after: 0, attempts: 0 };
}
