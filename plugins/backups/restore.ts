/**
 * Restores a backup: closes the shards and stores, replaces their data, and opens them again.
 *
 * The data goes through the shards' logs like any change, so the cluster's size does not matter.
 */
import { textOf } from "@mycnet/protocols/text";
import type { Backups, BackupSummary, RestoreOptions } from "../../core/contracts/backups.ts";
import type { TableWrite } from "../../core/contracts/coordination.ts";
import { codeOf, MycnetError } from "../../core/kernel/errors.ts";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import type { SessionImage, SessionsBlock } from "../shared/backup/blocks.ts";
import { type FileBlock, readBlocks } from "../shared/backup/file.ts";
import {
  keysEnabled,
  keyTypeName,
  queuesEnabled,
  queuesTypeName,
  storesClosed,
} from "../shared/backup/records.ts";
import type { TypeShards } from "../shared/backup/shard_requests.ts";
import { decodeFormat, formatRecord, notFinalized } from "../shared/cluster_format.ts";
import { cronPaused, cronRestoring } from "../shared/coordination/cron_records.ts";
import { checkLatentRoom, latentKeys, replaceLatent } from "./latent.ts";
import { checkSelection, planRestore, type RestorePlan } from "./restore_plan.ts";
import {
  checkNotInterrupted,
  progressRecord,
  progressWrite,
  readProgress,
  type RestoreProgress,
} from "./restore_progress.ts";
import { type BackupDependencies, findTypes, type Run, type RunOptions, startRun } from "./run.ts";
import { clearTable, commit, hasRecords, loadRecords } from "./tables.ts";
import { CongestionWindow, sizeOf } from "./window.ts";

/** The first format in which shards can be closed. */
const restoreFormat = 4;
const concurrentBlocks = 6;
/** How long a new cluster gets to host a type, in ms. */
const hostingMs = 20_000;
/** How long nodes get to see that the stores are closed, in ms. */
const closingMs = 1000;
const present = new Uint8Array();
/** The types that full nodes host once their marker exists. */
const internalTypes = new Map<string, TableWrite>([[keyTypeName, keysEnabled], [
  queuesTypeName,
  queuesEnabled,
]]);

type Options = RestoreOptions & RunOptions;

/** See `Backups.restore`. */
export async function restoreBackup(
  dependencies: BackupDependencies,
  open: Parameters<Backups["restore"]>[0],
  options: Options,
): Promise<BackupSummary> {
  checkSelection(options);
  const read = async () => readBlocks(await open(), "the file", dependencies.host);
  const plan = await planRestore(await read(), options);
  await using run = await startRun(dependencies, "restore", options);
  const { entries: [format] } = await run.engine.read(formatRecord.table);
  if (decodeFormat(format?.value) < restoreFormat) throw notFinalized(restoreFormat, "A restore");
  const types: TypeShards[] = [];
  for (const { name } of plan.summary.types) types.push(await untilHosted(run, name));
  for (const [type, marker] of internalTypes) {
    if (options.types !== undefined || types.some((it) => it.type === type)) continue;
    // Keys and jobs that are newer than the backup would stand for changes that it undoes.
    const { entries } = await run.engine.read(marker.table);
    if (entries.length > 0) types.push(await untilHosted(run, type));
  }
  if (plan.image !== undefined) await restoreSession(run, types[0], plan.image, options);
  else await new Restore(run, plan, types, options).perform(read);
  const { id: backup, cluster, takenAt } = plan.summary;
  run.host.log.info("Restored a backup.", { backup, cluster, takenAt, types: options.types });
  return plan.summary;
}

/** See `Backups.unpause`. */
export async function unpause(
  dependencies: BackupDependencies,
  options: RunOptions,
): Promise<void> {
  await using run = await startRun(dependencies, "restore", options);
  await checkNotInterrupted(run);
  for (const shards of (await findTypes(run)).types) await shards.askAll("unpause", null);
  await commit(run, [cronPaused]);
}

async function untilHosted(run: Run, type: string): Promise<TypeShards> {
  const { host, signal } = run;
  const marker = internalTypes.get(type);
  if (marker !== undefined) await commit(run, [{ ...marker, value: present }]);
  for (const untilMs = host.now() + hostingMs;; await host.sleep(200, signal)) {
    try {
      return await run.open(type);
    } catch (error) {
      if (codeOf(error) !== "not_found") throw error;
      if (host.now() < untilMs) continue;
      throw new MycnetError(
        "not_found",
        `the backup has the type "${type}", but no node hosts it`,
        {
          remedy: "Nothing was changed. Start the program that hosts it, or restore other types " +
            "with --type.",
        },
      );
    }
  }
}

async function restoreSession(
  run: Run,
  shards: TypeShards,
  image: SessionImage,
  { overwrite = false }: Options,
): Promise<void> {
  await checkNotInterrupted(run, shards.type);
  const [key] = image;
  const input = { id: run.host.id(), key, image, overwrite };
  const existed = await shards.ask(shards.shardOf(key), "replace", input);
  if (existed && !overwrite) {
    throw hasData(`"${shards.type}" has the session ${JSON.stringify(key)}`);
  }
}

function hasData(what: string): MycnetError {
  return new MycnetError("already_exists", `the restore would overwrite data: ${what}`, {
    remedy: "Nothing was changed. To replace it with the backup's, add --overwrite.",
  });
}

function interrupted(cause: unknown): MycnetError {
  return new MycnetError("unavailable", `the restore was interrupted: ${textOf(cause)}`, {
    cause,
    remedy: "Run it again. Until then, the data that it restores is not served.",
  });
}

/** One run of a restore of whole types. */
class Restore {
  readonly #run: Run;
  readonly #plan: RestorePlan;
  readonly #types: readonly TypeShards[];
  readonly #options: Options;
  readonly #id: { readonly run: number };
  readonly #scope: Omit<RestoreProgress, "phase">;
  /** The records that close stores and cron jobs. */
  readonly #gates: readonly TableWrite[];
  /** The types whose rows are those of a `ShardEngine`. */
  readonly #engines = new Set<string>();

  constructor(run: Run, plan: RestorePlan, types: readonly TypeShards[], options: Options) {
    this.#run = run;
    this.#plan = plan;
    this.#types = types;
    this.#options = options;
    this.#id = { run: run.lock.epoch };
    const isWhole = options.types === undefined;
    this.#scope = { backup: plan.summary.id, types: types.map((it) => it.type), isWhole };
    this.#gates = isWhole ? [storesClosed, cronRestoring] : [];
  }

  async perform(read: () => Promise<AsyncIterable<FileBlock>>): Promise<void> {
    const earlier = await readProgress(this.#run);
    const phase = earlier && this.#phaseAfter(earlier);
    if (phase !== "opening") await checkLatentRoom(this.#run, this.#plan.latent);
    if (phase === undefined || phase === "closing") await this.#begin(earlier === undefined);
    try {
      if (phase !== "opening") {
        await this.#store("loading");
        if (phase === "loading") await this.#close();
        await this.#clear();
        await this.#load(await read());
        await replaceLatent(this.#run, this.#plan.latent);
        await this.#store("opening");
      }
      await this.#open();
    } catch (cause) {
      throw interrupted(cause);
    }
  }

  /** Returns the phase in which this run continues an interrupted one. */
  #phaseAfter({ backup, types, isWhole, phase }: RestoreProgress): RestoreProgress["phase"] {
    const scope = this.#scope;
    const covers = types.every((it) => scope.types.includes(it)) && (scope.isWhole || !isWhole);
    const isSame = backup === scope.backup && isWhole === scope.isWhole &&
      (isWhole || types.length === scope.types.length);
    if (covers && (isSame || phase === "closing")) return phase;
    if (covers && this.#options.overwrite) return "loading";
    const what = [...types, ...isWhole ? ["the stores"] : []].join(", ");
    throw new MycnetError("conflict", `a restore of ${what} was interrupted (backup ${backup})`, {
      remedy: "Run that restore again, or restore all of those from another file with --overwrite.",
    });
  }

  /** Closes everything. If that fails, it opens everything again. */
  async #begin(isFirstRun: boolean): Promise<void> {
    // First without closing, so that a refused restore disturbs no call.
    if (isFirstRun) await this.#checkEmpty();
    try {
      await this.#store("closing");
      await this.#close();
      await this.#checkEmpty();
    } catch (error) {
      await this.#reopen().catch(() => Promise.reject(interrupted(error)));
      throw error;
    }
  }

  /** Undoes the closing, even if the caller has cancelled. */
  async #reopen(): Promise<void> {
    const run = this.#run;
    for (const { type } of this.#types) {
      await (await run.open(type, run.lock.signal)).askAll("open", this.#id);
    }
    await commit(run, [progressRecord, ...this.#gates]);
  }

  /** It also waits until every shard answers. */
  async #checkEmpty(): Promise<void> {
    const { overwrite } = this.#options;
    for (const shards of this.#types) {
      const isEmpty = (await shards.askAll("isEmpty", null)).every(Boolean);
      if (!isEmpty && !overwrite) {
        throw hasData(
          shards.type === queuesTypeName ? "a queue has jobs" : `"${shards.type}" has sessions`,
        );
      }
    }
    if (overwrite) return;
    for (const table of this.#plan.tables) {
      if (await hasRecords(this.#run, table)) throw hasData(`${table} has keys`);
    }
    const [latent] = await latentKeys(this.#run, this.#plan.latent);
    if (latent !== undefined) throw hasData(`${latent.table} has keys`);
  }

  #store(phase: RestoreProgress["phase"]): Promise<void> {
    const gates = this.#gates.map((it) => ({ ...it, value: present }));
    return commit(this.#run, [progressWrite({ ...this.#scope, phase }), ...gates]);
  }

  async #close(): Promise<void> {
    const { host, signal } = this.#run;
    await forEachConcurrently(this.#types, Infinity, (it) => it.askAll("close", this.#id));
    if (this.#plan.tables.length > 0) await host.sleep(closingMs, signal);
  }

  async #clear(): Promise<void> {
    for (const shards of this.#types) {
      while ((await shards.askAll("clear", this.#id)).includes(false));
    }
    for (const name of this.#plan.tables) await clearTable(this.#run, name);
  }

  async #load(blocks: AsyncIterable<FileBlock>): Promise<void> {
    const total = this.#plan.summary.types.reduce((sum, it) => sum + it.sessions, 0);
    const window = new CongestionWindow(this.#run.host);
    for (const it of this.#types) {
      if (await it.ask(0, "hasEngine", null)) this.#engines.add(it.type);
    }
    let done = 0;
    await forEachConcurrently(blocks, concurrentBlocks, async ({ block, id }) => {
      if (id !== this.#scope.backup) throw new Error("the file has changed since it was checked");
      if (block.kind === "records" && block.tier === "primary" && this.#scope.isWhole) {
        await window.run(sizeOf(block.records), () => loadRecords(this.#run, block));
      }
      if (block.kind !== "sessions" || !this.#scope.types.includes(block.type)) return;
      await window.run(sizeOf([block.sessions, block.results]), () => this.#loadSessions(block));
      this.#options.onProgress?.(done += block.sessions.length, total);
    });
  }

  #loadSessions(block: SessionsBlock): Promise<void> {
    const shards = this.#types.find((it) => it.type === block.type)!;
    const hasEngine = this.#engines.has(block.type);
    const sessions = Map.groupBy(
      block.sessions,
      ([key]) => shards.shardOf(hasEngine ? key.split("/", 1)[0] : key),
    );
    const results = Map.groupBy(block.results, (it) => shards.shardOf(it[0]));
    const targets = new Set([...sessions.keys(), ...results.keys()]);
    return forEachConcurrently(targets, concurrentBlocks, (shard) => {
      const own = { sessions: sessions.get(shard) ?? [], results: results.get(shard) ?? [] };
      return shards.ask(shard, "load", { ...this.#id, ...own });
    });
  }

  /** The stores open first, because the first timers may use them. */
  async #open(): Promise<void> {
    const { paused: isPaused = false } = this.#options;
    const pause = { ...cronPaused, value: isPaused ? present : undefined };
    if (this.#scope.isWhole) await commit(this.#run, [pause, storesClosed]);
    await forEachConcurrently(this.#types, Infinity, (shards) => {
      const lastEvent = this.#plan.lastEvents.get(shards.type);
      return shards.askAll("open", { ...this.#id, isPaused, lastEvent });
    });
    await commit(this.#run, [progressRecord, ...this.#gates]);
  }
}
