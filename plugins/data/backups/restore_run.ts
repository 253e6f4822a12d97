/**
 * Restores whole types: closes the shards and stores, replaces their data, and opens them again.
 *
 * The data goes through the shards' logs like any change, so the cluster's size does not matter.
 */
import {
  forEachConcurrently,
  MycnetError,
  type RestoreOptions,
  type TableWrite,
  textOf,
} from "../../../core/mod.ts";
import type { ResultImage, SessionsBlock } from "../../shared/backup/blocks.ts";
import type { FileBlock } from "../../shared/backup/file.ts";
import { isHalfLoaded, type RestoreProgress } from "../../shared/backup/progress_record.ts";
import { storesClosed } from "../../shared/backup/records.ts";
import { cronPaused } from "../../shared/coordination/cron_records.ts";
import { placementKey } from "../../shared/shards/placement.ts";
import { parseDestination } from "../shards/outbox/receiver.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";
import { replaceLatent } from "./latent.ts";
import { raiseNumbers } from "./numbers.ts";
import type { Precautions } from "./partial_restore.ts";
import { checkPresentData } from "./restore_checks.ts";
import type { RestorePlan } from "./restore_plan.ts";
import { isUnfinished, progressWrites, scopeLabel } from "./restore_progress.ts";
import type { RestoreScope } from "./restore_scope.ts";
import { findTarget, isHosted, lostShards } from "./restore_targets.ts";
import type { Run } from "./run.ts";
import { clearTable, commit, loadRecords } from "./tables.ts";
import { CongestionWindow, sizeOf } from "./window.ts";

const concurrentBlocks = 6;
const concurrentShards = 32;
/** How long nodes get to see that the stores are closed, in ms. */
const closingMs = 1000;

/** The parts of a restore that has passed its checks. */
export interface RestoreParts {
  readonly run: Run;
  readonly plan: RestorePlan;
  readonly scope: RestoreScope;
  readonly precautions: Precautions;
  readonly options: RestoreOptions;
}

/** One run of a restore of whole types. */
export class Restore {
  readonly #parts: RestoreParts;
  readonly #run: Run;
  readonly #types: readonly TypeShards[];
  readonly #id: { readonly run: number };
  readonly #warnings: string[] = [];
  #progress: Omit<RestoreProgress, "phase">;
  /** The other unfinished restores, without what this one has taken over. */
  #earlier: readonly RestoreProgress[];
  #stayingReceivers: readonly string[] = [];
  /** What is stored together with the start of loading. */
  #precautionWrites: readonly TableWrite[] = [];

  constructor(parts: RestoreParts) {
    const { run, plan, scope, options } = this.#parts = parts;
    this.#run = run;
    this.#types = scope.targets.map((it) => it.shards);
    this.#id = { run: run.lock.epoch };
    this.#earlier = scope.earlier;
    this.#progress = {
      backup: plan.summary.id,
      types: this.#types.map((it) => it.type),
      isWhole: scope.isWhole,
      tables: scope.tables,
      hasOnlyStores: options.stores ?? false,
      isPaused: options.paused ?? false,
    };
  }

  /** Returns its warnings. */
  async perform(read: () => Promise<AsyncIterable<FileBlock>>): Promise<string[]> {
    const { resumes } = this.#parts.scope;
    if (resumes === undefined) await this.#prepare().catch((error) => this.#giveUp(error));
    try {
      if (resumes === "loading") await this.#prepare();
      this.#takeOver();
      if (resumes !== "opening") await this.#replace(read);
      await this.#open();
    } catch (cause) {
      throw interrupted(cause);
    }
    return this.#warnings;
  }

  /** Closes what is not lost, and does all else that can still be undone. */
  async #prepare(): Promise<void> {
    const { run, plan, scope, precautions, options } = this.#parts;
    await this.#store(scope.resumes ?? "closing");
    await forEachConcurrently(scope.targets, Infinity, (target) => {
      const lost = lostShards(target);
      const shards = target.shards.all.filter((it) => !lost.includes(it));
      return forEachConcurrently(
        shards,
        concurrentShards,
        (it) => target.shards.ask(it, "close", this.#id),
      );
    });
    if (scope.tables.length > 0) await run.host.sleep(closingMs, run.signal);
    if (scope.resumes === undefined) await checkPresentData(run, scope, options);
    await precautions.compare();
    this.#stayingReceivers = await precautions.stayingReceivers();
    const keptOutboxes = this.#stayingReceivers.length > 0 ? precautions.keptOutboxes() : [];
    this.#progress = { ...this.#progress, keptOutboxes };
    this.#warnings.push(...await raiseNumbers(run, plan));
    this.#precautionWrites = await precautions.writes();
  }

  /** Undoes the closing, even if the caller has cancelled, and throws. */
  async #giveUp(error: unknown): Promise<never> {
    const run = this.#run;
    try {
      for (const target of this.#parts.scope.targets) {
        const { type, all } = target.shards;
        if (isHalfLoaded(this.#earlier, type)) continue;
        const shards = await run.open(type, run.lock.signal);
        const lost = lostShards(target);
        await forEachConcurrently(
          all.filter((it) => !lost.includes(it)),
          concurrentShards,
          (it) => shards.ask(it, "open", this.#id),
        );
      }
      await commit(run, progressWrites(this.#earlier));
    } catch {
      throw interrupted(error);
    }
    throw error;
  }

  /** From here on, this restore answers for the data that it shares with earlier ones. */
  #takeOver(): void {
    const { types, isWhole } = this.#progress;
    this.#earlier = this.#earlier.map((it) => ({
      ...it,
      types: it.types.filter((type) => !types.includes(type)),
      isWhole: it.isWhole && !isWhole,
      isSuperseded: it.isSuperseded || (it.isWhole && isWhole) ||
        it.types.some((type) => types.includes(type)),
    })).filter(isUnfinished);
  }

  async #replace(read: () => Promise<AsyncIterable<FileBlock>>): Promise<void> {
    const { run, scope, precautions } = this.#parts;
    await this.#store("loading", this.#precautionWrites);
    for (const target of scope.targets.filter((it) => lostShards(it).length > 0)) {
      const [log] = run.logs;
      const { shards } = target;
      await log.acceptLoss(shards.type);
      await shards.askAll("close", this.#id);
      if (await shards.ask(0, "hasEngine", null)) precautions.engines.add(shards.type);
    }
    for (const shards of this.#types) {
      const input = { ...this.#id, keptReceivers: this.#keptReceivers(shards.type) };
      while ((await shards.askAll("clear", input)).includes(false));
    }
    for (const name of scope.tables) await clearTable(run, name);
    await this.#load(await read());
    await replaceLatent(run, scope.latent);
    await this.#store("opening");
  }

  #store(phase: RestoreProgress["phase"], more: readonly TableWrite[] = []): Promise<void> {
    const all = [{ ...this.#progress, phase }, ...this.#earlier];
    return commit(this.#run, [...progressWrites(all), ...more]);
  }

  /** Returns the receivers for which a type keeps its present messages. */
  #keptReceivers(type: string): readonly string[] {
    return this.#progress.keptOutboxes?.includes(type) ? this.#stayingReceivers : [];
  }

  async #load(blocks: AsyncIterable<FileBlock>): Promise<void> {
    const { plan: { summary }, scope, options } = this.#parts;
    const counted = summary.types.filter((it) => it.kind === undefined);
    const total = counted.reduce((sum, it) => sum + it.sessions, 0);
    const window = new CongestionWindow(this.#run.host);
    let done = 0;
    await forEachConcurrently(blocks, concurrentBlocks, async ({ block, id }) => {
      if (id !== summary.id) throw new Error("the file has changed since it was checked");
      if (block.kind === "records" && block.tier === "primary" && scope.isWhole) {
        await window.run(sizeOf(block.records), () => loadRecords(this.#run, block));
      }
      if (block.kind !== "sessions" || !this.#progress.types.includes(block.type)) return;
      await window.run(sizeOf([block.sessions, block.results]), () => this.#loadSessions(block));
      if (counted.some((it) => it.name === block.type)) done += block.sessions.length;
      options.onProgress?.(done, total);
    });
  }

  #loadSessions(block: SessionsBlock): Promise<void> {
    const { type } = block;
    const { precautions } = this.#parts;
    const shards = this.#types.find((it) => it.type === type)!;
    const placement = precautions.engines.has(type) ? "group" : "key";
    const sessions = Map.groupBy(
      block.sessions.map((it) => precautions.mark(type, it)),
      ([key]) => shards.shardOf(placementKey(placement, key)),
    );
    const results = Map.groupBy(
      block.results.filter((it) => !isMessageTo(this.#keptReceivers(type), it)),
      ([key]) => shards.shardOf(key),
    );
    const targets = new Set([...sessions.keys(), ...results.keys()]);
    return forEachConcurrently(targets, concurrentBlocks, (shard) => {
      const own = { sessions: sessions.get(shard) ?? [], results: results.get(shard) ?? [] };
      return shards.ask(shard, "load", { ...this.#id, ...own });
    });
  }

  /** The stores open first, because the first timers may use them. */
  async #open(): Promise<void> {
    const { isWhole, isPaused } = this.#progress;
    const pause = { ...cronPaused, value: isPaused ? new Uint8Array() : undefined };
    if (isWhole) await commit(this.#run, [pause, storesClosed]);
    await forEachConcurrently(this.#types, Infinity, (shards) => {
      const lastEvent = this.#parts.plan.contents.get(shards.type)?.lastEvent;
      return shards.askAll("open", { ...this.#id, isPaused, lastEvent });
    });
    const remaining: RestoreProgress[] = [];
    for (const progress of this.#earlier) remaining.push(await this.#openIntact(progress));
    await commit(this.#run, progressWrites(remaining.filter(isUnfinished)));
    for (const progress of remaining.filter(isUnfinished)) {
      this.#warnings.push(
        `An interrupted restore has left ${scopeLabel(progress)} closed. Restore that too, or ` +
          "drop a type that is no longer needed with `mycnet sessions drop`.",
      );
    }
  }

  /** Opens the data that an earlier restore has closed, if it is whole. Returns what stays closed. */
  async #openIntact(progress: RestoreProgress): Promise<RestoreProgress> {
    if (progress.phase === "loading") return progress;
    const isPaused = progress.phase === "opening" ? progress.isPaused : undefined;
    const types: string[] = [];
    for (const type of progress.types) {
      const target = await findTarget(this.#run, type);
      if (target === undefined || isHalfLoaded(this.#earlier, type)) continue;
      if (!isHosted(target) || lostShards(target).length > 0) types.push(type);
      else await target.shards.askAll("open", { ...this.#id, isPaused });
    }
    return { ...progress, types, isWhole: false };
  }
}

function interrupted(cause: unknown): MycnetError {
  return new MycnetError("unavailable", `the restore was interrupted: ${textOf(cause)}`, {
    cause,
    remedy:
      "Run it again, or restore another file with --overwrite. Until then, the data that it restores is not served.",
  });
}

/** An outbox's rows have the form of results of the empty key. */
function isMessageTo(receivers: readonly string[], [key, position]: ResultImage): boolean {
  return key === "" && receivers.includes(parseDestination(position.split("/", 1)[0]).type);
}
