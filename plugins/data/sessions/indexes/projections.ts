/**
 * The state of an index's projections, as pure functions.
 *
 * After a deploy, most sessions are still stored in an older `stateVersion`, or lack a new default.
 * A query must find them by the values that the new code would see. But storing migrated states
 * would break the old code, which still runs, and may be rolled back to.
 *
 * So each version of the code, called a level, gets a projection: the index as that code sees it. A
 * session keeps the entries of its stored state, and gets further ones only in the projections
 * where its values differ (projected_entries.ts). A _pass_ over all sessions finds those
 * (projector.ts). A query is answered from a _view_: a projection, or the stored states.
 *
 * `covers(a, b)` is true if level `a` is the same as `b` or newer. `defaulted` lists the fields
 * whose defaults may affect the index. `unchangedSince` is a program's declaration that `migrate`
 * has changed no indexed value since that state version.
 */
import { recordRows } from "../../shards/rows/row_order.ts";
import type { Entries } from "./entries.ts";
import { covers, type StateLevel } from "./spec.ts";

/** The most projections of one index. */
export const maxProjections = 4;

/** One shard's part of a projection. */
export interface Projection extends StateLevel {
  /** Never used again within the index, so rows that name a former projection do no harm. */
  readonly id: number;
  /** The host that has last started with this level. */
  readonly source: ProjectionSource | undefined;
  /** Undefined between passes. */
  readonly pass: Pass | undefined;
  /** False if the last pass found every session up to date, and none was converted since. */
  readonly hasConverted: boolean;
  /**
   * A projection answers queries once a pass has `filled` it. In a unique index it is `claimed`
   * once this shard has also claimed the values that the pass has found.
   */
  readonly phase: "filling" | "filled" | "claimed";
  /** The index's round of claiming in which all shards were seen to have reached `claimed`. */
  readonly confirmedRound: string | undefined;
  /**
   * The key of a session whose values `migrate` changes, although `unchangedSince` says otherwise.
   */
  readonly counterexample: string | undefined;
}

/** A pass over all sessions. */
export interface Pass {
  /** The record after which it continues. */
  readonly position: string;
  /**
   * In a pass after `migrate` has changed, queries wait from the first differing result to the end.
   */
  readonly kind: "routine" | "changedMigrate";
  /** True if another pass follows this one. */
  readonly repeats: boolean;
}

/** A host that can convert states for a projection. */
export interface ProjectionSource {
  readonly node: string;
  /** The hash of the source text of its `migrate`. */
  readonly code: string;
}

/** A projection as the catalog's row has it. */
export interface StoredProjection extends Omit<Projection, "pass" | "phase"> {
  readonly position: string | undefined;
  readonly repeats: boolean;
  readonly isSuspect: boolean;
  readonly isFilled: boolean;
  readonly hasClaimed: boolean;
}

/** The part of a shard's index that these functions read. */
interface Projected {
  readonly projections: readonly Projection[];
}

/** False for code that sees every state as it is stored. */
export function needsProjection({ stateVersion, defaulted }: StateLevel): boolean {
  return stateVersion > 1 || defaulted.length > 0;
}

/** True if two versions of the code give the same sessions the same entries. */
export function isSameLevel(a: StateLevel, b: StateLevel): boolean {
  return covers(a, b) && covers(b, a);
}

/**
 * Returns a new projection.
 * @param isFilled true if no session has to be converted.
 */
export function newProjection(id: number, level: StateLevel, isFilled: boolean): Projection {
  return {
    id,
    stateVersion: level.stateVersion,
    defaulted: level.defaulted,
    unchangedSince: level.unchangedSince,
    source: undefined,
    pass: isFilled ? undefined : newPass("routine").pass,
    hasConverted: false,
    phase: isFilled ? "claimed" : "filling",
    confirmedRound: undefined,
    counterexample: undefined,
  };
}

/** Returns the change that begins another pass. */
export function newPass(kind: Pass["kind"]): Partial<Projection> {
  const { after: position } = recordRows;
  const pass = { position, kind, repeats: false };
  return { pass, hasConverted: false, counterexample: undefined };
}

/**
 * Returns the change after a step of a pass.
 * @param next undefined after its last step.
 */
export function afterStep(
  { pass, phase }: Projection,
  next: string | undefined,
): Partial<Projection> {
  if (next !== undefined) return { pass: { ...pass!, position: next } };
  const following = pass!.repeats ? newPass("routine") : { pass: undefined };
  return { ...following, phase: phase === "filling" ? "filled" : phase };
}

/**
 * Returns the change when a host with this level has started. `migrate` may call code that has
 * changed, so every start repeats the pass while older states remain.
 */
export function afterStart(
  projection: Projection,
  { unchangedSince }: StateLevel,
  source: ProjectionSource,
): Partial<Projection> {
  const known = { source, unchangedSince };
  if (!projection.hasConverted) return known;
  const isFirstPass = projection.source === undefined && projection.phase === "filling";
  const hasOtherMigrate = !isFirstPass && projection.source?.code !== source.code;
  if (hasOtherMigrate) return { ...known, ...newPass("changedMigrate") };
  if (projection.pass === undefined) return { ...known, ...newPass("routine") };
  // The running pass goes on, or frequent restarts would keep it from ever ending.
  return { ...known, pass: { ...projection.pass, repeats: true } };
}

/** Returns the projection of a level, whether it is filled or not. */
export function projectionAt(index: Projected, level: StateLevel): Projection | undefined {
  return index.projections.find((it) => isSameLevel(it, level));
}

/** Returns the projection of the newest code. */
export function newestProjection({ projections }: Projected): Projection | undefined {
  return projections.findLast((it) => projections.every((other) => covers(it, other))) ??
    projections.at(-1);
}

/** Returns the view that answers a level's queries, or undefined while they have to wait. */
export function answering(index: Projected, level: StateLevel): Projection | "stored" | undefined {
  if (!needsProjection(level)) return "stored";
  const own = projectionAt(index, level);
  return own === undefined || own.phase === "filling" ? declaredEqual(index, level) : own;
}

/**
 * Returns an earlier level's view that is declared equal, so that queries need not wait. With
 * `unchangedSince: 2`, code of version 4 can use the view of version 2 or 3.
 */
export function declaredEqual(
  index: Projected,
  level: StateLevel,
): Projection | "stored" | undefined {
  const { unchangedSince, stateVersion } = level;
  if (unchangedSince === undefined) return undefined;
  if (projectionAt(index, level)?.counterexample !== undefined) return undefined;
  if (!needsProjection({ ...level, stateVersion: unchangedSince })) return "stored";
  return index.projections.findLast((it) => {
    const isDeclared = it.stateVersion >= unchangedSince && it.stateVersion < stateVersion;
    const hasSameDefaults = isSameLevel({ ...it, stateVersion }, level);
    return it.phase !== "filling" && isDeclared && hasSameDefaults;
  });
}

/** True if a level's code may see other values than those of a stored state. */
export function needsConversion(level: StateLevel, stored: Entries): boolean {
  if (!isBehind(stored)) return false;
  if (stored.stateVersion !== level.stateVersion) return stored.stateVersion < level.stateVersion;
  return level.defaulted.length > 0;
}

/** True if any projection of the index, past or present, may have converted a stored state. */
export function isBehind({ isOutdated, lacksDefault }: Entries): boolean {
  return isOutdated || lacksDefault;
}

/** Returns the stored form, with its fields in the order in which every release writes them. */
export function toStoredProjection(projection: Projection): StoredProjection {
  const { pass, hasConverted, phase, confirmedRound, counterexample, ...identity } = projection;
  return {
    ...identity,
    position: pass?.position,
    repeats: pass?.repeats ?? false,
    isSuspect: pass?.kind === "changedMigrate",
    hasConverted,
    isFilled: phase !== "filling",
    hasClaimed: phase === "claimed",
    confirmedRound,
    counterexample,
  };
}

/** The inverse of {@linkcode toStoredProjection}. */
export function fromStoredProjection(stored: StoredProjection): Projection {
  const { position, repeats, isSuspect, isFilled, hasClaimed, ...rest } = stored;
  const kind = isSuspect ? "changedMigrate" : "routine";
  const filledPhase = hasClaimed ? "claimed" : "filled";
  return {
    ...rest,
    pass: position === undefined ? undefined : { position, kind, repeats },
    phase: isFilled ? filledPhase : "filling",
  };
}
