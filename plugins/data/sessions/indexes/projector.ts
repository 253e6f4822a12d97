/**
 * Keeps the projections of a shard's indexes up to date.
 *
 * A projection is an index as one version of the code sees it (projections.ts). A session is behind
 * if its state is older than that code, or lacks one of its defaults. Such a session is converted,
 * which means migrated in memory, to find its entries. That happens:
 * - in a pass over all sessions, when the projection is new or a host with its code has started;
 * - when older code has changed the session, which leaves a `changed` mark;
 * - with backoff after a conversion has failed, which leaves a `failed` mark.
 *
 * If this host lacks the code, it sends the states to a host that has it, the projection's source.
 *
 * A `code` is the hash of a host's `migrate`. A parameter `known` is a target from before a wait,
 * which `#current` looks up again, since the catalog may have changed.
 */
import { decode } from "@mycnet/protocols/codec";
import { recordRow, sessionOfRow, viewRecord } from "@mycnet/protocols/sessions";
import { backoffMs, codeOf, raceTimeout } from "../../../../core/mod.ts";
import { Semaphore } from "../../../shared/collections/semaphore.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { IndexFault } from "../../../shared/views/index_views.ts";
import { readStep, type StepLimits, takeStep } from "../../shards/term/scan.ts";
import { convertHere } from "../primary/local_conversion.ts";
import { convertStates } from "../requests/state_conversion.ts";
import type { ConvertedState, KeyedState } from "../requests/states.ts";
import { recordRows, type RowRange } from "../../shards/rows/row_order.ts";
import { stepLimits } from "./backfill.ts";
import { entriesIn, type ShardIndex } from "./catalog.ts";
import { ConversionStep } from "./conversion_step.ts";
import type { Places } from "./entries.ts";
import {
  afterStep,
  isSameLevel,
  needsConversion,
  newPass,
  type Projection,
} from "./projections.ts";
import type { OpenHosts } from "./requests.ts";
import { projectionMark, projectionMarks, sessionIn } from "./rows.ts";
import { entriesOfRow, type ShardIndexes } from "./shard_indexes.ts";
import { covers, levelIn } from "./spec.ts";

/** A pass takes so many steps before the shard's other work gets its turn. */
const stepsPerTurn = 16;
/** The time between two attempts to find a host with a projection's code, in ms. */
const searchMs = 2000;
/** How long a call waits for a host with newer code, which may be down, in ms. */
const previewMs = 1000;
/** How often a projection of newer code checks that a host still has that code, in ms. */
const probeMs = 15_000;
/** After this long without the latest `migrate`, that of any host of the version is used, in ms. */
const sourceMs = 5000;
/** A projection is given up after this long without such a host, as after a rollback, in ms. */
const abandonMs = 60_000;
/**
 * A session that `migrate` has failed for is tried again, since that may depend on other systems.
 */
const retryBackoff = { initial: 2000, cap: 300_000, least: 0.5 };
/** The sessions of one retry. If many fail, the code is wrong. */
const retryLimits: StepLimits = { ...stepLimits, rows: 32 };

/** The dependencies of a {@linkcode Projector}. */
export interface ProjectorDependencies {
  readonly indexes: ShardIndexes;
  readonly open: OpenHosts;
  /** Few shards of the host take a step at a time, which leaves most of the time to calls. */
  readonly steps: Semaphore;
  /** The hash of this host's `migrate`. */
  readonly code: string;
}

/** A projection with its index, as the catalog had them at some time. */
interface Target {
  readonly index: ShardIndex;
  readonly projection: Projection;
}

/** What this primary keeps in memory about a projection. Times are monotonic, in ms. */
class Progress {
  /** Changed sessions are converted by one caller at a time, so no result replaces a later one. */
  readonly turn = new Semaphore(1);
  /** The conversion that waits for its turn. Later callers share it. */
  queued: Promise<void> | undefined;
  /** When another host has last converted states for it. */
  answeredMs = -Infinity;
  /** Since when no host with its code has been found. */
  missingSinceMs: number | undefined;
  /** The number of backoffs of failed sessions so far. */
  backoffs = 0;
  /** When the next retry of failed sessions is due. */
  retryAtMs: number | undefined;
  /** The mark of the failed session after which the next retry continues. */
  lastRetried: string | undefined;
}

/** The projections of one shard, on its primary. */
export class Projector {
  readonly #dependencies: ProjectorDependencies;
  readonly #indexes: ShardIndexes;
  /** By the ids of the index and of the projection. */
  readonly #progress = new Map<string, Progress>();

  constructor(dependencies: ProjectorDependencies) {
    this.#dependencies = dependencies;
    this.#indexes = dependencies.indexes;
  }

  /**
   * Does some of the work on an index. Returns the delay until more is due, in ms, or `Infinity`.
   */
  async run(index: ShardIndex): Promise<number> {
    let delayMs = Infinity;
    for (const projection of index.projections) {
      const target = { index, projection };
      try {
        delayMs = Math.min(delayMs, await this.#advance(target));
      } catch (error) {
        const { missingSinceMs } = this.#progressOf(target);
        // Only the lack of a host with the code is handled here.
        if (missingSinceMs === undefined) throw error;
        this.#handleMissingCode(target, missingSinceMs);
        delayMs = Math.min(delayMs, searchMs);
      }
    }
    return delayMs;
  }

  /**
   * No host has a projection's code. After `sourceMs`, any host of its version will do, even with
   * another `migrate`. If there is none for `abandonMs` either, the deploy was rolled back.
   */
  #handleMissingCode(target: Target, missingSinceMs: number): void {
    const missingMs = this.#indexes.type.host.now() - missingSinceMs;
    const hasSource = target.projection.source !== undefined;
    if (hasSource && missingMs >= sourceMs) this.#forgetSource(target);
    else if (missingMs >= abandonMs) this.#abandon(target);
  }

  /** Converts the sessions that have changed up to now. Returns undefined if there are none. */
  catchUp(index: ShardIndex, projection: Projection): Promise<void> | undefined {
    const target = this.#current({ index, projection });
    if (target === undefined || !this.#indexes.hasChanged(index, target.projection)) {
      return undefined;
    }
    const progress = this.#progressOf(target);
    progress.queued ??= this.#convertChanged(target, progress);
    return progress.queued;
  }

  /**
   * Returns the entries that a state would have in a projection, or undefined if that takes too
   * long.
   */
  async preview(
    index: ShardIndex,
    projection: Projection,
    state: KeyedState,
  ): Promise<Places | undefined> {
    const converting = this.#convert({ index, projection }, [state]).catch(() => []);
    const [result] = await raceTimeout(this.#indexes.type.host, previewMs, converting, () => []);
    // The conversion has failed or timed out.
    if (typeof result !== "object") return undefined;
    return entriesIn(index, decodeState(result.state), projection.stateVersion);
  }

  /** Returns some of the sessions that cannot be converted. */
  failuresOf(index: ShardIndex, { id }: Projection, limit: number): IndexFault[] {
    return this.#indexes.term.scan(projectionMarks(index, "failed", id)).take(limit)
      .map((it) => ({ key: sessionIn(it.key), reason: decode(it.value) as string })).toArray();
  }

  /** Does some of the work on one projection. Returns the delay until more is due, in ms. */
  async #advance(target: Target): Promise<number> {
    const { index, projection } = target;
    await this.catchUp(index, projection);
    for (let steps = 0;; steps++) {
      const hasStepped = await this.#passSome(target);
      if (!hasStepped) break;
      if (steps === stepsPerTurn) return 0;
    }
    const retryInMs = await this.#retryFailed(target);
    if (!this.#mayLoseCode(target)) return retryInMs;
    const silentMs = this.#indexes.type.host.now() - this.#progressOf(target).answeredMs;
    if (silentMs >= probeMs) await this.#probeForCode(target);
    return Math.min(retryInMs, probeMs);
  }

  /** True for code that this host neither has nor has replaced, which a rollback may remove. */
  #mayLoseCode(target: Target): boolean {
    const { index, projection } = target;
    const own = levelIn(this.#indexes.type.definition, index.spec);
    const isOfOlderCode = covers(own, projection) && !isSameLevel(own, projection);
    return !isOfOlderCode && !this.#hasCodeOf(target);
  }

  /** Sends an empty conversion. @throws `unavailable` if no host has the projection's code. */
  #probeForCode(target: Target): Promise<unknown> {
    return this.#convert(target, []);
  }

  /** Takes one step of a pass. Returns false if none is due. */
  async #passSome(known: Target): Promise<boolean> {
    const { term, catalog } = this.#indexes;
    const target = this.#current(known);
    const from = target?.projection.pass?.position;
    if (target === undefined || from === undefined) return false;
    using _step = await this.#dependencies.steps.acquire();
    await term.copy.prefetchRange(from, stepLimits.rows);
    const { rows, next } = readStep(term, { after: from, before: recordRows.before }, stepLimits);
    const states = this.#statesBehind(target, rows);
    if (states.length > 0) term.growth.checkRoom();
    await this.#convertAndRecord(target, states);
    const latest = this.#current(target)?.projection;
    // A host with another `migrate` may have begun the pass again.
    const isSamePass = latest?.pass?.position === from &&
      latest.source?.code === target.projection.source?.code;
    if (isSamePass) catalog.updateProjection(target.index, latest.id, afterStep(latest, next));
    await this.#indexes.term.pause();
    return true;
  }

  async #convertChanged(target: Target, progress: Progress): Promise<void> {
    using _turn = await progress.turn.acquire();
    progress.queued = undefined;
    const marks = projectionMarks(target.index, "changed", target.projection.id);
    let after = await this.#convertMarked(target, marks);
    while (after !== undefined) {
      await this.#indexes.term.pause();
      after = await this.#convertMarked(target, { after, before: marks.before });
    }
  }

  /** Tries some failed sessions again. Returns the delay until the next are due, in ms. */
  async #retryFailed(target: Target): Promise<number> {
    const { term, type: { host } } = this.#indexes;
    const progress = this.#progressOf(target);
    const marks = projectionMarks(target.index, "failed", target.projection.id);
    const remaining = { after: progress.lastRetried ?? marks.after, before: marks.before };
    const [failed] = term.scan(remaining);
    if (failed === undefined && progress.lastRetried === undefined) return Infinity;
    if (progress.retryAtMs === undefined) {
      progress.retryAtMs = host.now() + backoffMs(retryBackoff, progress.backoffs, host.random());
      progress.backoffs++;
    }
    if (progress.retryAtMs > host.now()) return progress.retryAtMs - host.now();
    progress.lastRetried = await this.#convertMarked(target, remaining, { isRetry: true });
    await this.#indexes.term.pause();
    // Only another failure starts a new backoff. After a success, the next sessions follow at once.
    const hasFailedAgain = failed !== undefined && term.peek(failed.key) !== undefined;
    if (hasFailedAgain) progress.retryAtMs = undefined;
    return 0;
  }

  /**
   * Converts the sessions of the first marks in a range. Returns the last of them if more follow.
   */
  async #convertMarked(
    known: Target,
    marks: RowRange,
    { isRetry = false }: { isRetry?: boolean } = {},
  ): Promise<string | undefined> {
    const limits = isRetry ? retryLimits : stepLimits;
    const { term } = this.#indexes;
    const target = this.#current(known);
    if (target === undefined) return undefined;
    const records = term.scan(marks).flatMap(({ key: mark }) => {
      const key = recordRow(sessionIn(mark));
      const value = term.peek(key);
      return value === undefined ? [] : [{ mark, key, value }];
    });
    const { items, last } = takeStep(records, limits, (it) => it.value.length);
    const states = this.#statesBehind(target, items);
    const hasFailed = (key: string) =>
      term.peek(projectionMark(target.index, "failed", target.projection.id, key)) !== undefined;
    // `hasFailed` shortens the timeout, for waiting queries. No query waits for a retry.
    const given = isRetry ? states : states.map((it) => ({ ...it, hasFailed: hasFailed(it.key) }));
    await this.#convertAndRecord(target, given);
    return last?.mark;
  }

  /** Returns the states of those records that the projection has to convert. */
  #statesBehind(
    { index, projection }: Target,
    records: readonly { key: string; value: Uint8Array }[],
  ): KeyedState[] {
    return records.flatMap(({ key, value }) => {
      const { stateVersion, state } = viewRecord(value);
      const isBehind = stateVersion < projection.stateVersion ||
        needsConversion(projection, entriesOfRow(index, value));
      return isBehind ? { key: sessionOfRow(key)!, stateVersion, state: state.slice() } : [];
    });
  }

  async #convertAndRecord(known: Target, states: readonly KeyedState[]): Promise<void> {
    if (states.length === 0) return;
    const results = await this.#convert(known, states);
    const target = this.#current(known);
    if (target === undefined) return;
    const { index, projection } = target;
    const update = (change: Partial<Projection>) =>
      this.#indexes.catalog.updateProjection(index, projection.id, change);
    if (!projection.hasConverted) update({ hasConverted: true });
    const step = new ConversionStep(this.#indexes, index, projection);
    states.forEach((state, at) => step.record(state, results[at]));
    if (step.convertsValues) this.#indexes.catalog.noteConversion(index, projection.stateVersion);
    const { counterexample, hasOtherResult } = step;
    if (counterexample !== undefined && projection.counterexample === undefined) {
      update({ counterexample });
    }
    // A new `migrate` has given other entries than the stored ones. Those cannot be trusted until
    // the pass has replaced them all, so the projection counts as new again.
    const isContradicted = hasOtherResult && projection.pass?.kind === "changedMigrate";
    if (isContradicted && projection.phase !== "filling") {
      update({ phase: "filling", confirmedRound: undefined });
    }
  }

  /** Migrates states here, or on a host with the code. @throws `unavailable` if no host has it. */
  async #convert(target: Target, states: readonly KeyedState[]): Promise<ConvertedState[]> {
    const { type, term } = this.#indexes;
    const { open } = this.#dependencies;
    const { index: { spec }, projection } = target;
    const { stateVersion, defaulted, source } = projection;
    const input = { stateVersion, index: { signature: spec.signature, defaulted }, states };
    if (this.#hasCodeOf(target)) return (await convertHere(type, input))!;
    const progress = this.#progressOf(target);
    try {
      const hosts = await open({ signal: term.primary.signal, isOnce: true });
      const results = await convertStates(hosts, { ...input, code: source?.code }, source?.node);
      progress.answeredMs = type.host.now();
      progress.missingSinceMs = undefined;
      return results;
    } catch (error) {
      if (codeOf(error) === "unavailable") progress.missingSinceMs ??= type.host.now();
      throw error;
    }
  }

  #hasCodeOf({ index, projection }: Target): boolean {
    const { code } = this.#dependencies;
    const own = levelIn(this.#indexes.type.definition, index.spec);
    return isSameLevel(own, projection) && (projection.source?.code ?? code) === code;
  }

  /** Starts a new pass that takes the `migrate` of any host with the projection's version. */
  #forgetSource(target: Target): void {
    this.#progressOf(target).missingSinceMs = undefined;
    const change = { ...newPass("changedMigrate"), source: undefined };
    this.#indexes.catalog.updateProjection(target.index, target.projection.id, change);
  }

  /** Removes a projection from the catalog, because no host has its code any more. */
  #abandon(known: Target): void {
    this.#progress.delete(nameOf(known));
    const target = this.#current(known);
    if (target === undefined) return;
    const projections = target.index.projections.filter((it) => it !== target.projection);
    this.#indexes.catalog.update(target.index, { projections });
  }

  /** Returns a projection as it is now, unless the work on it has to stop. */
  #current(known: Target): Target | undefined {
    const index = this.#indexes.current(known.index.spec.signature);
    if (index?.id !== known.index.id) return undefined;
    const projection = index.projections.find((it) => it.id === known.projection.id);
    return projection && { index, projection };
  }

  #progressOf(target: Target): Progress {
    return this.#progress.getOrInsertComputed(nameOf(target), () => new Progress());
  }
}

function nameOf({ index, projection }: Target): string {
  return `${index.id}${projection.id}`;
}
