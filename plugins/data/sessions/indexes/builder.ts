/**
 * Runs the background work on a shard's indexes. It has no timer while there is no such work.
 *
 * Each pass does, for every index:
 * 1. the backfill, which gives the existing sessions their entries (backfill.ts);
 * 2. the conversion of older states, for the code that would see other values in them
 *    (projector.ts);
 * 3. for a unique index, the claims and releases of its values, called terms (claim_updates.ts).
 *
 * It then deletes the rows of dropped indexes.
 *
 * The catalog replaces an index's object whenever the index changes. So after each await, comparing
 * it with `indexes.current` shows whether the work still applies.
 */
import { textOf } from "../../../../core/mod.ts";
import { recordRows } from "../../shards/rows/row_order.ts";
import { BackgroundTask } from "../../shards/term/background_task.ts";
import { readStep } from "../../shards/term/scan.ts";
import {
  backfillSome,
  deleteSomeGarbage,
  deleteSomeMarks,
  isCompleting,
  stepLimits,
} from "./backfill.ts";
import type { ShardIndex } from "./catalog.ts";
import { claimFound, updateClaims } from "./claim_updates.ts";
import { IndexHealth } from "./health.ts";
import { Projector, type ProjectorDependencies } from "./projector.ts";
import type { IndexHosts } from "./requests.ts";
import { indexRows, rowsOfKind } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import { labelOf } from "./spec.ts";
import type { UniqueTerms } from "./unique_terms.ts";

/** The delay before a claim is tried again, because a change of its value is undecided, in ms. */
const busyMs = 250;
/** The delay after a failure, and between two rechecks of duplicates, in ms. */
const retryMs = 2000;
const requestMs = 5000;

type BackfillStep = "taken" | "indexChanged" | "nothingDue";

/** The dependencies of a {@linkcode Builder}. */
export interface BuilderDependencies extends ProjectorDependencies {
  readonly unique: UniqueTerms;
  /** Resolves when the transactions that are prepared now have ended. */
  readonly transactionsEnded: () => Promise<unknown>;
}

/** The background work of one shard, on its primary. */
export class Builder {
  readonly projector: Projector;
  /** What keeps an index from being correct or complete, as of the last pass. */
  problem: string | undefined;
  /** A problem that should not stop a deploy or a rollback, because stopping would not help. */
  warning: string | undefined;
  readonly #dependencies: BuilderDependencies;
  readonly #indexes: ShardIndexes;
  readonly #health: IndexHealth;
  readonly #task: BackgroundTask;
  /** By the id of an index: the row of the duplicate after which the next recheck continues. */
  readonly #lastDuplicate = new Map<string, string>();
  /** The ids of the indexes and their projections as of the last complete search for garbage. */
  #sweptIds: string | undefined;

  constructor(dependencies: BuilderDependencies) {
    this.#dependencies = dependencies;
    this.#indexes = dependencies.indexes;
    this.projector = new Projector(dependencies);
    this.#health = new IndexHealth(this.#indexes, this.projector);
    this.#task = new BackgroundTask(this.#indexes.type.host, this.#indexes.term, () => this.#run());
  }

  /** Makes sure of a pass within some time. */
  wake(delayMs = 0): void {
    this.#task.wake(delayMs);
  }

  async #run(): Promise<void> {
    const indexes = this.#indexes;
    if (!indexes.isWritable) return;
    const problems: string[] = [];
    const warnings: string[] = [];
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
        problems.push(...this.#health.problemsOf(spec.signature));
        warnings.push(...this.#health.warningsOf(spec.signature));
      });
    }
    await attempt(label, () => this.#deleteGarbage());
    this.problem = problems[0];
    this.warning = warnings[0];
  }

  async #build(signature: string): Promise<void> {
    const indexes = this.#indexes;
    let step: BackfillStep | undefined;
    while (step !== "nothingDue") step = await this.#backfillSome(signature);
    const index = indexes.current(signature);
    if (index?.filled !== undefined) await this.#projectAndClaim(index);
  }

  /** Advances the projections of a filled index, and then the claims of a unique one. */
  async #projectAndClaim(before: ShardIndex): Promise<void> {
    const indexes = this.#indexes;
    const { signature, unique } = before.spec;
    const delayMs = await this.projector.run(before);
    this.wake(delayMs);
    const index = indexes.current(signature);
    if (!unique || index?.round === undefined) return;
    await this.#updateClaims(index);
    // The values that a projection had found before that call are now claimed.
    for (const projection of index.projections.filter((it) => it.phase === "filled")) {
      const isSame = indexes.current(signature)?.projections.includes(projection);
      if (isSame) indexes.catalog.updateProjection(index, projection.id, { phase: "claimed" });
      else this.wake();
    }
  }

  async #backfillSome(signature: string): Promise<BackfillStep> {
    const { indexes, unique, steps } = this.#dependencies;
    const index = indexes.current(signature);
    if (index?.position === undefined) return "nothingDue";
    // A unique index waits for its first round of claims (coordinator.ts), which restarts the
    // backfill.
    if (index.spec.unique && index.round === undefined) return "nothingDue";
    using _step = await steps.acquire();
    await indexes.term.copy.prefetchRange(index.position, stepLimits.rows);
    if (indexes.current(signature) !== index) return "indexChanged";
    // An empty shard writes no entries, so a new type need not wait for disk space.
    if (!indexes.term.isEmpty(recordRows)) indexes.term.growth.checkRoom();
    const { terms, progress } = backfillSome(indexes, index);
    const todos = terms.length === 0
      ? []
      : await claimFound(indexes, unique, await this.#hosts(), index, terms);
    if (indexes.current(signature) === index) indexes.catalog.update(index, progress, todos);
    await indexes.term.pause();
    if (isCompleting(index)) await this.#afterCompletingStep(index, progress);
    return "taken";
  }

  /**
   * Follows a step of the backfill that adds sessions to an index which already answers. It
   * converts those sessions at once, because queries would have to wait for a backlog.
   */
  async #afterCompletingStep(index: ShardIndex, { position }: Partial<ShardIndex>): Promise<void> {
    if (position === undefined) this.#indexes.notifyWatchers();
    for (const projection of index.projections) {
      // The projector reports a projection whose code is gone, and gives it up.
      await this.projector.catchUp(index, projection)?.catch(() => {});
    }
  }

  /** Works off the queued claims and releases, ends the round, and rechecks some duplicates. */
  async #updateClaims(index: ShardIndex): Promise<void> {
    const { indexes, unique, transactionsEnded } = this.#dependencies;
    const isBackfilled = index.position === undefined;
    const endsRound = isBackfilled && index.round !== index.claimedRound;
    // A transaction from before the round may bring a term whose claim was lost.
    if (endsRound) await transactionsEnded();
    const hosts = await this.#hosts();
    for await (const rows of indexes.scan(index, rowsOfKind(index, "todo"), stepLimits)) {
      const isSettled = await updateClaims(indexes, unique, hosts, index, rows);
      if (!isSettled) this.wake(busyMs);
    }
    const latest = indexes.current(index.spec.signature);
    if (latest?.id !== index.id) return;
    if (endsRound) {
      if (latest === index) indexes.catalog.update(index, { claimedRound: index.round });
      else this.wake();
    }
    await this.#recheckDuplicates(index, hosts);
  }

  /** A duplicate may end by a change in another shard, so each pass rechecks the next few. */
  async #recheckDuplicates(index: ShardIndex, hosts: IndexHosts): Promise<void> {
    const { indexes, unique } = this.#dependencies;
    const { after: first, before: end } = rowsOfKind(index, "duplicate");
    const after = this.#lastDuplicate.get(index.id) ?? first;
    const { rows, next } = readStep(indexes.term, { after, before: end }, stepLimits);
    this.#lastDuplicate.set(index.id, next ?? first);
    if (rows.length > 0) await updateClaims(indexes, unique, hosts, index, rows);
    if (rows.length > 0 || after !== first) this.wake(retryMs);
  }

  #hosts(): Promise<IndexHosts> {
    return this.#dependencies.open({
      timeoutMs: requestMs,
      signal: this.#indexes.term.primary.signal,
    });
  }

  /** Deletes the rows of the indexes and projections that no longer exist. */
  async #deleteGarbage(): Promise<void> {
    const indexes = this.#indexes;
    const ids = idsOf(indexes.catalog.active);
    if (ids === this.#sweptIds || !indexes.catalog.exists) return;
    // Until a legacy index is stored in its new form, the next primary needs its marks (legacy.ts).
    if (indexes.catalog.hasUnsavedConversion) return;
    // Pending rows of an index that has just been given up are garbage too.
    await indexes.term.pause();
    let after: string | undefined = indexRows.after;
    while (after !== undefined) {
      using _step = await this.#dependencies.steps.acquire();
      // Building comes first. The next pass goes on with the garbage.
      const hasNewIndex = indexes.catalog.active.some((it) => !ids.includes(it.id));
      if (!indexes.isWritable || hasNewIndex) return;
      after = deleteSomeGarbage(indexes, after);
      if (after !== undefined) await indexes.term.pause();
      const isOtherWorkLate = this.#task.dueSinceMs + retryMs < indexes.type.host.now();
      if (isOtherWorkLate) return;
    }
    const hasDeletedMarks = this.#deleteObsoleteMarks();
    if (hasDeletedMarks) this.wake();
    else this.#sweptIds = ids;
  }

  /** Deletes some marks of dropped projections or legacy indexes. False if there are none. */
  #deleteObsoleteMarks(): boolean {
    const indexes = this.#indexes;
    return indexes.catalog.active.some(({ spec }) => {
      const index = indexes.current(spec.signature);
      return index?.lastProjection !== undefined && deleteSomeMarks(indexes, index);
    });
  }
}

/** Returns a text that changes whenever an index or a projection is added or dropped. */
function idsOf(indexes: readonly ShardIndex[]): string {
  return indexes.map((it) => `${it.id} ${it.projections.map(({ id }) => id)}`).join();
}
