/**
 * Runs the background work on a shard's indexes: the backfill, the migration of marked sessions,
 * the update of claims, and the deletion of garbage. It has no timer while there is no such work.
 */
import { decode } from "@mycnet/protocols/codec";
import { textOf } from "@mycnet/protocols/text";
import { inCleanContext } from "../../../../core/kernel/async_context.ts";
import { LazyTimer } from "../../../../core/kit/time.ts";
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";
import type { LiveRow, RowRange } from "../host/row_order.ts";
import type { Semaphore } from "../host/semaphore.ts";
import type { OpenHosts } from "./admission.ts";
import {
  backfillSome,
  canMigrateFor,
  deleteSomeGarbage,
  hasDefaultsOf,
  refreshSession,
  stepRows,
} from "./backfill.ts";
import type { ShardIndex } from "./catalog.ts";
import { updateClaims } from "./claim_updates.ts";
import { indexRows, keyOfMark, rowsOfKind } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import { labelOf } from "./spec.ts";
import type { UniqueTerms } from "./unique_terms.ts";

/** The delay before work that can wait, so that it comes in batches, in ms. */
export const batchMs = 250;
/** The delay before work that has failed, or that only a change elsewhere can end, in ms. */
const retryMs = 2000;
const requestMs = 5000;
/** Each may have a state of a megabyte in memory. */
const concurrentRefreshes = 32;
const maxFailures = 20;

/** The dependencies of a {@linkcode Builder}. */
export interface BuilderDependencies {
  readonly indexes: ShardIndexes;
  readonly unique: UniqueTerms;
  readonly open: OpenHosts;
  /** One shard of the host takes a step at a time, which leaves most of the time to calls. */
  readonly steps: Semaphore;
  /** Resolves when the transactions that are prepared now have ended. */
  readonly transactionsEnded: () => Promise<unknown>;
}

/** The background work of one term. */
export class Builder {
  /** For each index by its id: some sessions that could not be migrated, with the reason. */
  readonly failures: Map<string, Map<string, string>> = new Map();
  /** What keeps an index from being correct or complete, as of the last pass. */
  problem: string | undefined;
  readonly #dependencies: BuilderDependencies;
  readonly #indexes: ShardIndexes;
  #timer: LazyTimer | undefined;
  #isRunning = false;
  /** When the next pass is due, if it was asked for during this one. */
  #nextMs = Infinity;
  /** For each index by its id: the duplicate that was last looked at again. */
  readonly #lastDuplicate = new Map<string, string>();
  /** The ids of the indexes as of the last search for garbage. */
  #sweptIds: string | undefined;

  constructor(dependencies: BuilderDependencies) {
    this.#dependencies = dependencies;
    this.#indexes = dependencies.indexes;
  }

  /** Makes sure of a pass within some time. */
  wake(delayMs = 0): void {
    const { term, type: { host } } = this.#indexes;
    if (!term.isOpen) return;
    if (this.#isRunning) {
      this.#nextMs = Math.min(this.#nextMs, host.now() + delayMs);
      return;
    }
    if (this.#timer === undefined) {
      const timer = this.#timer = new LazyTimer(host, () => void inCleanContext(() => this.#run()));
      term.primary.signal.addEventListener("abort", () => timer[Symbol.dispose](), { once: true });
    }
    this.#timer.by(host.now() + delayMs);
  }

  async #run(): Promise<void> {
    const indexes = this.#indexes;
    if (!indexes.isWritable) return;
    this.#isRunning = true;
    this.#nextMs = Infinity;
    const problems: string[] = [];
    const attempt = async (label: string, work: () => unknown): Promise<void> => {
      try {
        await work();
      } catch (error) {
        if (indexes.isWritable) problems.push(`${label} is delayed: ${textOf(error)}`);
        this.wake(retryMs);
      }
    };
    const label = `work on the indexes of "${indexes.type.name}"`;
    await attempt(label, () => indexes.install());
    for (const { spec } of indexes.catalog.active) {
      await attempt(labelOf(indexes.type.name, spec), async () => {
        await this.#build(spec.signature);
        problems.push(...this.#problemsOf(spec.signature));
      });
    }
    await attempt(label, () => this.#sweep());
    this.problem = problems[0];
    this.#isRunning = false;
    if (this.#nextMs < Infinity) this.wake(this.#nextMs - indexes.type.host.now());
  }

  /** Returns an index as it is now, unless the work on it has to stop. */
  #current(signature: string): ShardIndex | undefined {
    return this.#indexes.isWritable ? this.#indexes.catalog.find(signature) : undefined;
  }

  async #build(signature: string): Promise<void> {
    const { type, term } = this.#indexes;
    const mayBackfill = (it: ShardIndex | undefined): it is ShardIndex =>
      it?.position !== undefined && (!it.spec.unique || it.round !== undefined) &&
      (canMigrateFor(type, it) || !it.hasEntries || it.round !== it.claimedRound);
    for (
      let index = this.#current(signature);
      mayBackfill(index);
      index = this.#current(signature)
    ) {
      using _step = await this.#dependencies.steps.acquire();
      await term.copy.prefetchRange(index.position!, stepRows);
      if (this.#current(signature) !== index) continue;
      backfillSome(this.#indexes, index);
      await this.#pause();
    }
    await this.#refresh(signature);
    if (this.#current(signature)?.spec.unique) await this.#updateClaims(signature);
  }

  /** Waits until a step is committed and the database has room, and lets calls run. */
  async #pause(): Promise<void> {
    const { type, term } = this.#indexes;
    await term.answer(null);
    await term.copy.untilRoom();
    await yieldToEventLoop(type.host);
  }

  /** Yields the rows of a range in steps, while an index stays the same one. */
  async *#stepsOf(index: ShardIndex, range: RowRange, count: number): AsyncGenerator<LiveRow[]> {
    for (let after = range[0]; this.#current(index.spec.signature)?.id === index.id;) {
      const rows = this.#indexes.term.scan([after, range[1]], count).take(count).toArray();
      if (rows.length === 0) return;
      after = rows.at(-1)!.key;
      yield rows;
      if (rows.length < count) return;
      await this.#pause();
    }
  }

  async #refresh(signature: string): Promise<void> {
    const indexes = this.#indexes;
    const index = this.#current(signature);
    if (index === undefined) return;
    const failures = new Map<string, string>();
    const found = indexes.firstMarks(index);
    const marks = [
      ...found.outdated && canMigrateFor(indexes.type, index) ? ["outdated" as const] : [],
      ...found.lacksDefault && hasDefaultsOf(indexes.type, index) ? ["lacksDefault" as const] : [],
    ];
    for (const mark of marks) {
      for await (const rows of this.#stepsOf(index, rowsOfKind(index, mark), concurrentRefreshes)) {
        await Promise.all(
          rows.map((it) => keyOfMark(it.key)).map(async (key) => {
            try {
              if (!await refreshSession(indexes, index, mark, key)) this.wake(batchMs);
            } catch (error) {
              if (failures.size < maxFailures) failures.set(key, textOf(error));
              this.wake(retryMs);
            }
          }),
        );
      }
    }
    this.failures.set(index.id, failures);
  }

  async #updateClaims(signature: string): Promise<void> {
    const { indexes, unique, open, transactionsEnded } = this.#dependencies;
    const index = this.#current(signature)!;
    if (index.round === undefined) return;
    const endsRound = index.position === undefined && index.round !== index.claimedRound;
    // A transaction from before the round may bring a term whose claim was lost.
    if (endsRound) await transactionsEnded();
    const hosts = await open(requestMs, indexes.term.primary.signal);
    for await (const rows of this.#stepsOf(index, rowsOfKind(index, "todo"), stepRows)) {
      if (!await updateClaims(indexes, unique, hosts, index, rows)) this.wake(batchMs);
    }
    const now = this.#current(signature);
    if (now?.id !== index.id) return;
    if (endsRound && now.round === index.round) {
      indexes.catalog.update(now, { claimedRound: now.round });
    }
    // Only another shard may know that a duplicate is gone, so they are all asked about in turn.
    const [first, end] = rowsOfKind(index, "duplicate");
    const range: RowRange = [this.#lastDuplicate.get(index.id) ?? first, end];
    const rows = indexes.term.scan(range, stepRows).take(stepRows).toArray();
    this.#lastDuplicate.set(index.id, rows.length < stepRows ? first : rows.at(-1)!.key);
    if (rows.length > 0) await updateClaims(indexes, unique, hosts, index, rows);
    if (rows.length > 0 || range[0] !== first) this.wake(retryMs);
  }

  #problemsOf(signature: string): string[] {
    const { type, term } = this.#indexes;
    const index = this.#current(signature);
    if (index === undefined) return [];
    const label = labelOf(type.name, index.spec);
    const remedy = `see \`mycnet sessions indexes ${type.name}\``;
    const { problem } = this.#indexes.firstMarks(index);
    if (problem !== undefined) {
      return [`${label} cannot hold a session: ${decode(problem.value!)}; ${remedy}`];
    }
    if (this.failures.get(index.id)?.size) {
      return [`${label} waits for a session that cannot be migrated; ${remedy}`];
    }
    const hasDuplicates = index.spec.unique &&
      !term.scan(rowsOfKind(index, "duplicate"), 1).next().done;
    return hasDuplicates ? [`${label} is unique, but has duplicates; ${remedy}`] : [];
  }

  async #sweep(): Promise<void> {
    const indexes = this.#indexes;
    const ids = indexes.catalog.active.map((it) => it.id).join();
    if (ids === this.#sweptIds || !indexes.catalog.exists) return;
    // Pending rows of an index that has just been given up are garbage too.
    await this.#pause();
    for (let after: string | undefined = indexRows[0]; after !== undefined;) {
      using _step = await this.#dependencies.steps.acquire();
      // Building comes first. The next pass goes on with the garbage.
      if (!indexes.isWritable || indexes.catalog.active.some((it) => !ids.includes(it.id))) return;
      after = deleteSomeGarbage(indexes, after);
      if (after !== undefined) await this.#pause();
      if (this.#nextMs + retryMs < indexes.type.host.now()) return;
    }
    this.#sweptIds = ids;
  }
}
