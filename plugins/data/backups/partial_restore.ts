/**
 * Keeps a restore from repeating work if it leaves some types alone.
 *
 * A record that something was done must go back exactly when its effect does. Those of a session
 * are in its own shard. These are not:
 *
 * | record                           | its effect is in | if only one goes back                  |
 * |----------------------------------|------------------|----------------------------------------|
 * | an engine's commit               | other types      | the step or its undo waits for a retry |
 * | a session's undelivered messages | their receivers  | the present ones are kept              |
 * | a transaction's idempotency key  | other types      | the operator is warned                 |
 */
import { encode } from "@mycnet/protocols/codec";
import { codeOf, type TableWrite } from "../../../core/mod.ts";
import type { SessionImage } from "../../shared/backup/blocks.ts";
import { type Period, periodToTuple, undonePeriods } from "../shared/partial_restores.ts";
import { isHalfLoaded } from "../../shared/backup/progress_record.ts";
import { backupsTable } from "../../shared/backup/records.ts";
import {
  claimTypeName,
  holdsKeys,
  internalTypes,
  keyTypeName,
} from "../../shared/shards/internal_types.ts";
import { isOwnBackup } from "./own_backups.ts";
import type { RestorePlan } from "./restore_plan.ts";
import type { RestoreScope } from "./restore_scope.ts";
import { findTarget, isHosted, lostShards, type Target } from "./restore_targets.ts";
import type { Run } from "./run.ts";
import { readRecord, readUndonePeriods } from "./tables.ts";

/** The number of periods in the record. Older ones are merged. */
const maxPeriods = 16;
/** A step is recorded as ended a moment after its commit, and on another clock, in ms. */
const skewMs = 5000;

/** The time of a receiver's latest restore. Messages that were delivered before may be gone. */
function restoreTimeOf(receiver: string): { readonly table: string; readonly key: string } {
  return { table: backupsTable, key: `restored/${receiver}` };
}

/** Returns the types that have data in the file or the cluster, and do not go back. */
export async function separatedTypes(
  run: Run,
  plan: RestorePlan,
  { leftAlone }: RestoreScope,
): Promise<string[]> {
  const types = [...plan.otherTypes];
  for (const { kind, name } of leftAlone) {
    if (kind === "sessions" && !types.includes(name) && await mayHaveData(run, name)) {
      types.push(name);
    }
  }
  return types;
}

/** A new cluster's program often has further types, which are empty. */
export async function mayHaveData(run: Run, type: string): Promise<boolean> {
  const target = await findTarget(run, type);
  if (target === undefined || !isHosted(target)) return false;
  if (lostShards(target).length > 0) return true;
  try {
    return (await target.shards.askAll("isEmpty", null)).includes(false);
  } catch (error) {
    run.signal.throwIfAborted();
    // `not_found` is for a replication log that is no session type.
    return codeOf(error) !== "not_found";
  }
}

/** The precautions of one restore. If it leaves nothing alone, there are none. */
export class Precautions {
  /** The types whose rows are those of a `ShardEngine`. */
  readonly engines: Set<string> = new Set();
  readonly #run: Run;
  readonly #plan: RestorePlan;
  readonly #scope: RestoreScope;
  /** See `separatedTypes`. */
  readonly #others: readonly string[];

  constructor(run: Run, plan: RestorePlan, scope: RestoreScope, others: readonly string[]) {
    this.#run = run;
    this.#plan = plan;
    this.#scope = scope;
    this.#others = others;
  }

  /** Finds the engines, and the runs that would repeat a transaction. Call it once nothing changes. */
  async compare(): Promise<void> {
    for (const target of this.#scope.targets) {
      const { shards } = target;
      const lost = lostShards(target);
      const shard = shards.all.find((it) => !lost.includes(it));
      if (shard !== undefined && await shards.ask(shard, "hasEngine", null)) {
        this.engines.add(shards.type);
      }
      if (!this.#isSeparated(shards.type) || !this.#isIntact(target)) continue;
      await this.#plan.comparisons.get(shards.type)?.compare(shards);
    }
  }

  /** Returns a row of the file as it is to be loaded. */
  mark(type: string, image: SessionImage): SessionImage {
    return this.#isSeparated(type) ? this.#plan.comparisons.get(type)?.mark(image) ?? image : image;
  }

  /**
   * Returns the receivers that are the same as in the backup, and stay as they are. The file's
   * messages to them have arrived, or are still in the present outboxes.
   */
  async stayingReceivers(): Promise<string[]> {
    const { summary } = this.#plan;
    // A type that stays may be unhosted, so it is not asked whether it has an engine.
    const receivers = this.#others.filter((it) => this.#isReceiver(it) || !internalTypes.has(it));
    if (receivers.length === 0 || !await isOwnBackup(this.#run, summary)) return [];
    const staying: string[] = [];
    for (const receiver of receivers) {
      const restoredAt = Number(await readRecord(this.#run, restoreTimeOf(receiver)) ?? 0);
      if (restoredAt < summary.takenAt) staying.push(receiver);
    }
    return staying;
  }

  /** Returns the types whose present messages to those receivers take the place of the file's. */
  keptOutboxes(): string[] {
    const { targets, earlier, resumed } = this.#scope;
    const stillKept = [...earlier, ...resumed ? [resumed] : []].flatMap((it) =>
      it.keptOutboxes ?? []
    );
    return targets.filter((it) => this.#isIntact(it) || stillKept.includes(it.shards.type))
      .map((it) => it.shards.type);
  }

  /** Returns the records that engines and later restores need. They precede the first change. */
  async writes(): Promise<TableWrite[]> {
    const now = this.#run.host.wallTime();
    const periods = [...await readUndonePeriods(this.#run), ...this.#plan.undonePeriods];
    if (this.#others.length > 0 && this.#undoesEffects) {
      periods.push({ from: this.#plan.summary.takenAt - skewMs, to: now + skewMs });
    }
    const receivers = this.#scope.targets.map((it) => it.shards.type).filter((it) =>
      this.#takesMessages(it)
    );
    return [
      { ...undonePeriods, value: encode(mergePeriods(periods).map(periodToTuple)) },
      ...receivers.map((it) => ({ ...restoreTimeOf(it), value: encode(now) })),
    ];
  }

  /** Says what the restore separates. Call it after `compare`. */
  warnings(): string[] {
    if (this.#others.length === 0) return [];
    const types = this.#scope.targets.map((it) => it.shards.type);
    const warnings: string[] = [];
    for (const type of types.filter((it) => this.#isSeparated(it))) {
      const warning = this.#plan.comparisons.get(type)?.warning(type);
      if (warning !== undefined) warnings.push(warning);
    }
    if (this.#undoesEffects && this.#others.includes(keyTypeName)) {
      warnings.push(
        "Transactions since the backup are undone only here, and their idempotency keys still count as used.",
      );
    }
    if (this.#undoesEffects && this.#others.includes(claimTypeName)) {
      warnings.push("The idempotency keys of service calls since the backup still count as used.");
    }
    for (const [type, { restoreWarning }] of internalTypes) {
      if (types.includes(type) && !this.#scope.isWhole) warnings.push(restoreWarning);
    }
    return warnings;
  }

  /** True if the restore takes back what transactions have changed. */
  get #undoesEffects(): boolean {
    return this.#scope.targets.some(({ shards: { type } }) =>
      !holdsKeys(type) && (this.#isReceiver(type) || !this.engines.has(type))
    );
  }

  /** True if outboxes may deliver to a type. */
  #takesMessages(type: string): boolean {
    return this.#isReceiver(type) || (this.engines.has(type) && !internalTypes.has(type));
  }

  #isReceiver(type: string): boolean {
    return internalTypes.get(type)?.isReceiver ??
      [...this.#run.receivers].some((it) => it.type === type);
  }

  /** True for an engine that goes back without some type that its transactions may have changed. */
  #isSeparated(type: string): boolean {
    return this.engines.has(type) && !this.#isReceiver(type) &&
      this.#others.some((it) => !holdsKeys(it));
  }

  /** True if a type still has the data that it has served, and all its hosts can show that. */
  #isIntact(target: Target): boolean {
    const { earlier, resumes } = this.#scope;
    return resumes === undefined && !isHalfLoaded(earlier, target.shards.type) &&
      lostShards(target).length === 0 &&
      target.hosts.every((it) => it.facts !== undefined || !it.isRunning);
  }
}

/** Merges the periods that overlap, and the oldest ones if there are too many. */
function mergePeriods(periods: readonly Period[]): Period[] {
  const merged: { from: number; to: number }[] = [];
  for (const [at, { from, to }] of periods.toSorted((a, b) => a.from - b.from).entries()) {
    const last = merged.at(-1);
    const isExcess = periods.length - at >= maxPeriods;
    if (last !== undefined && (from <= last.to || isExcess)) last.to = Math.max(last.to, to);
    else merged.push({ from, to });
  }
  return merged;
}
