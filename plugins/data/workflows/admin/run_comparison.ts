/**
 * Finds the runs that could repeat an effect if their workflow is restored without its sessions.
 *
 * A restored run forgets the transactions that it has committed and the children that it has
 * started since the backup, but their effects remain. So the backup's unfinished runs are compared
 * with the present ones. A run that has no such new effect is restored as it is. Any other gets
 * `mayRepeat`, and becomes stuck before its next transaction or child (../run/restores.ts).
 */
import { encode } from "@mycnet/protocols/codec";
import type { SessionImage } from "../../../shared/backup/blocks.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { unbundle } from "../../shards/engines/bundles.ts";
import type { TypeShards } from "../../shards/requests/type_shards.ts";
import type { RestoreComparison } from "../../shared/partial_restores.ts";
import { runBundling, runLayout, stepLayout } from "../state/layouts.ts";
import { isFinished, type RunRecord, type StepRecord } from "../state/records.ts";
import { defaultShards, rowGroupOf } from "../state/shard_keys.ts";
import type { Meta } from "../state/store.ts";

/** The number of runs that a warning names. */
const maxNamedRuns = 10;

/** The keys of a workflow's rows. They start with digits that select the shard. */
const rowKeys = {
  meta: /^\d+\/meta$/,
  run: /^\d+\/run\//,
  step: /^\d+\/step\/(?<run>\d+)\./,
  /** The row that a transaction step writes in its transaction. */
  commit: /^\d+\/commit\/(?<run>\d+)\./,
};

/** A committed transaction or a started child. */
interface Effect {
  /** The run's number. */
  readonly run: number;
  /** The id of the transaction or the child. */
  readonly id: unknown;
}

/**
 * The comparison of one workflow. A restore calls `add` for each row, then `compare`, then `mark`.
 */
export class CommitComparison implements RestoreComparison {
  /** The workflow's number of shards in the backup, once `add` has seen a row `meta`. */
  shards: number | undefined;
  /** The backup's unfinished runs, by number. `compare` removes those that are safe to restore. */
  readonly #doubtfulRuns = new Map<number, Pick<RunRecord, "id" | "seed">>();
  /** The ids of the effects that the backup has, by the run's number. */
  readonly #backupEffects = new Map<number, Set<unknown>>();

  warning(workflow: string): string | undefined {
    if (this.#doubtfulRuns.size === 0) return undefined;
    const ids = this.#doubtfulRuns.values().take(maxNamedRuns).map((it) => JSON.stringify(it.id));
    const unnamed = this.#doubtfulRuns.size - maxNamedRuns;
    const rest = unnamed > 0 ? ` and ${unnamed} more` : "";
    return `These runs of "${workflow}" may have committed a transaction or started a child since ` +
      `the backup: ${[...ids].join(", ")}${rest}. Each becomes stuck when it reaches its next ` +
      `one, and \`mycnet workflows list ${workflow} stuck\` then shows it.`;
  }

  /**
   * Takes a row of the backup. A run's commit rows come before the run's row, and its steps after
   * it.
   */
  add([key, _stateVersion, state]: SessionImage): void {
    this.shards ??= shardsIn(key, state);
    const effect = this.#effectOf(key, state);
    if (effect !== undefined) {
      this.#backupEffects.getOrInsertComputed(effect.run, () => new Set()).add(effect.id);
    }
    const run = runOf(key, state);
    if (run === undefined) return;
    if (isFinished(run)) this.#backupEffects.delete(run.number);
    else this.#doubtfulRuns.set(run.number, { id: run.id, seed: run.seed });
  }

  async compare(present: TypeShards): Promise<void> {
    if (this.#doubtfulRuns.size === 0) return;
    for (const shard of present.all) {
      // A run that is gone is not comparable either, and so stays doubtful.
      const comparable = new Set<number>();
      const withNewEffects = new Set<number>();
      const prefix = `${rowGroupOf(shard, present.all.length)}/`;
      for await (const [key, state] of rowsOf(present, shard, prefix)) {
        const effect = this.#effectOf(key, state);
        if (effect !== undefined && this.#isNew(effect)) withNewEffects.add(effect.run);
        const run = runOf(key, state);
        if (run !== undefined && this.#isComparable(run)) comparable.add(run.number);
      }
      const safe = comparable.difference(withNewEffects);
      for (const number of safe) this.#doubtfulRuns.delete(number);
    }
  }

  /**
   * Returns a row of the backup as it is to be restored: with `mayRepeat` for a run that is unsafe.
   */
  mark(image: SessionImage): SessionImage {
    const [key, stateVersion, state, ...rest] = image;
    const run = runOf(key, state);
    if (run === undefined || !this.#doubtfulRuns.has(run.number)) return image;
    return [key, stateVersion, encode(runLayout.pack({ ...run, mayRepeat: true })), ...rest];
  }

  /** True if a doubtful run has had an effect since the backup. */
  #isNew({ run, id }: Effect): boolean {
    return this.#doubtfulRuns.has(run) && !this.#backupEffects.get(run)?.has(id);
  }

  /**
   * True if a present run shows all effects of a doubtful one. An earlier restore may have made it
   * forget some, or have given its number to another run, which the seed tells apart.
   */
  #isComparable({ number, seed, mayRepeat }: RunRecord): boolean {
    return !mayRepeat && this.#doubtfulRuns.get(number)?.seed === seed;
  }

  #effectOf(key: string, state: Uint8Array): Effect | undefined {
    return commitOf(key, state) ?? this.#startedChildOf(key, state);
  }

  /** Returns the started child in a step's row, if the step belongs to one of the doubtful runs. */
  #startedChildOf(key: string, state: Uint8Array): Effect | undefined {
    const run = Number(rowKeys.step.exec(key)?.groups?.run);
    const packed = this.#doubtfulRuns.has(run) ? tryDecode(state) : undefined;
    if (!Array.isArray(packed)) return undefined;
    const { kind, target, sent } = stepLayout.unpack(packed) as StepRecord;
    return kind === "child" && sent !== undefined ? { run, id: target?.id } : undefined;
  }
}

async function* rowsOf(
  shards: TypeShards,
  shard: number,
  prefix: string,
): AsyncGenerator<readonly [string, Uint8Array]> {
  for await (const { rows } of eachPage((after) => shards.ask(shard, "scan", { prefix, after }))) {
    yield* rows.flatMap((it) => unbundle(runBundling, it));
  }
}

/** Returns the number of shards in a row `meta`. A session of another type may have such a key. */
function shardsIn(key: string, state: Uint8Array): number | undefined {
  if (!rowKeys.meta.test(key)) return undefined;
  const { format, blockedAt, versions, shards = defaultShards }: Partial<Meta> = Object(
    tryDecode(state),
  );
  const isWorkflowMeta = format !== undefined && blockedAt !== undefined && versions !== undefined;
  return isWorkflowMeta ? shards : undefined;
}

function runOf(key: string, state: Uint8Array): RunRecord | undefined {
  const packed = rowKeys.run.test(key) ? tryDecode(state) : undefined;
  return Array.isArray(packed) ? runLayout.unpack(packed) as RunRecord : undefined;
}

function commitOf(key: string, state: Uint8Array): Effect | undefined {
  const run = rowKeys.commit.exec(key)?.groups?.run;
  if (run === undefined) return undefined;
  const { transaction } = Object(tryDecode(state));
  return transaction === undefined ? undefined : { run: Number(run), id: transaction };
}
