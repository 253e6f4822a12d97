/** Compares a backup's runs with the present ones, before a restore takes them back alone. */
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

/** A committed transaction or a started child, with what tells it from the run's others. */
interface Effect {
  readonly run: number;
  readonly id: unknown;
}

/** The seed of a run's idempotency keys tells it from an earlier run with its number. */
export class CommitComparison implements RestoreComparison {
  shards: number | undefined;
  /** The file's unfinished runs that are not cleared, by their number. */
  readonly #runs = new Map<number, Pick<RunRecord, "id" | "seed">>();
  /** The effects that the file has, by the run's number. */
  readonly #effects = new Map<number, Set<unknown>>();

  warning(workflow: string): string | undefined {
    if (this.#runs.size === 0) return undefined;
    const ids = this.#runs.values().take(maxNamedRuns).map((it) => JSON.stringify(it.id));
    const unnamed = this.#runs.size - maxNamedRuns;
    const rest = unnamed > 0 ? ` and ${unnamed} more` : "";
    return `These runs of "${workflow}" may have committed a transaction or started a child since ` +
      `the backup: ${[...ids].join(", ")}${rest}. Each becomes stuck when it reaches its next ` +
      `one, and \`mycnet workflows list ${workflow} stuck\` then shows it.`;
  }

  /** A run's commits sort before it, and its steps after it. */
  add([key, , state]: SessionImage): void {
    this.shards ??= shardsIn(key, state);
    const effect = commitOf(key, state) ?? this.#childOf(key, state);
    if (effect !== undefined) {
      this.#effects.getOrInsertComputed(effect.run, () => new Set()).add(effect.id);
    }
    const run = runOf(key, state);
    if (run === undefined) return;
    if (isFinished(run)) this.#effects.delete(run.number);
    else this.#runs.set(run.number, { id: run.id, seed: run.seed });
  }

  async compare(present: TypeShards): Promise<void> {
    for (const shard of this.#runs.size === 0 ? [] : present.all) {
      const unchanged = new Set<number>();
      const advanced = new Set<number>();
      const prefix = `${rowGroupOf(shard, present.all.length)}/`;
      for await (const [key, state] of rowsOf(present, shard, prefix)) {
        const effect = commitOf(key, state) ?? this.#childOf(key, state);
        const isNew = effect !== undefined && !this.#effects.get(effect.run)?.has(effect.id);
        if (isNew && this.#runs.has(effect.run)) advanced.add(effect.run);
        const run = runOf(key, state);
        if (run === undefined || run.mayRepeat) continue;
        if (this.#runs.get(run.number)?.seed === run.seed) unchanged.add(run.number);
      }
      for (const number of unchanged.difference(advanced)) this.#runs.delete(number);
    }
  }

  mark(image: SessionImage): SessionImage {
    const [key, stateVersion, state, ...rest] = image;
    const run = runOf(key, state);
    if (run === undefined || !this.#runs.has(run.number)) return image;
    return [key, stateVersion, encode(runLayout.pack({ ...run, mayRepeat: true })), ...rest];
  }

  /** A child that has started since the backup may be gone with it, and would start again. */
  #childOf(key: string, state: Uint8Array): Effect | undefined {
    const run = Number(/^\d+\/step\/(\d+)\./.exec(key)?.[1]);
    const packed = this.#runs.has(run) ? tryDecode(state) : undefined;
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
  if (!/^\d+\/meta$/.test(key)) return undefined;
  const { format, blockedAt, versions, shards = defaultShards }: Partial<Meta> = Object(
    tryDecode(state),
  );
  return [format, blockedAt, versions].includes(undefined) ? undefined : shards;
}

function runOf(key: string, state: Uint8Array): RunRecord | undefined {
  const packed = /^\d+\/run\//.test(key) ? tryDecode(state) : undefined;
  return Array.isArray(packed) ? runLayout.unpack(packed) as RunRecord : undefined;
}

function commitOf(key: string, state: Uint8Array): Effect | undefined {
  const [, run] = /^\d+\/commit\/(\d+)\./.exec(key) ?? [];
  const { transaction } = Object(run && tryDecode(state));
  return transaction === undefined ? undefined : { run: Number(run), id: transaction };
}
