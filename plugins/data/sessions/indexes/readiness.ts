/** Decides whether a shard's part of an index gives a whole answer to the code that asks. */
import { decode } from "@mycnet/protocols/codec";
import type { ShardIndex } from "./catalog.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import { answering } from "./projections.ts";
import { sessionIn, versionOfMark } from "./rows.ts";
import { asStored, covers, hasDefaultsOf, type StateLevel } from "./spec.ts";

/** Why an index does not answer. */
export interface Obstacle {
  /** Completes a sentence whose subject is the index. */
  readonly reason: string;
  /** Set if waiting does not help. */
  readonly code?: "conflict";
  /** Set if an operator has to act. */
  readonly remedy?: string;
  readonly needsNewerHost?: boolean;
  /** True if only a caller with newer code gets a whole answer. */
  readonly needsNewerCaller?: boolean;
}

/** Returns why the answer to a caller could be partial, if it could. */
export function obstacleTo(
  primary: IndexedPrimary,
  index: ShardIndex,
  caller: StateLevel,
): Obstacle | undefined {
  const { term, indexes: { own } } = primary;
  const { problem } = own.firstMarks(index);
  if (problem !== undefined) {
    const reason = `cannot hold the session ${JSON.stringify(sessionIn(problem.key))}: ${
      decode(problem.value!)
    }`;
    return { reason, code: "conflict", remedy: "Change or delete that session." };
  }
  const building = {
    reason: `is being built (shard ${term.primary.shard} has read ${index.sessionsRead} sessions)`,
  };
  if (index.filled === undefined) return building;
  if (caller.stateVersion === asStored.stateVersion) return undefined;
  const awaitsHost = { reason: "waits for a host that has the caller's definition" };
  if (index.projections === undefined) {
    if (!covers(index.spec, caller)) return { ...awaitsHost, needsNewerHost: true };
    return covers(index.filled, caller) ? migrationObstacle(primary, index, caller) : building;
  }
  if (answering(index, caller) === undefined) {
    if (!covers(index.spec, caller)) return awaitsHost;
    return {
      reason: `is reading the sessions with the code of state version ${caller.stateVersion}`,
    };
  }
  if (!own.hasDivergedFrom(index, caller.stateVersion)) return undefined;
  return { ...newerSessions(own.newestVersion(index), caller), needsNewerCaller: true };
}

function newerSessions(newest: number, { stateVersion }: StateLevel): Obstacle {
  return {
    reason: `has sessions of state version ${newest}, but the code has version ${stateVersion}`,
    remedy:
      "Deploy the newer code. If those sessions are gone, run `mycnet sessions rebuild-index`.",
  };
}

/** At format 5, an index answers only once all its sessions are stored in the caller's version. */
function migrationObstacle(
  { type, indexes: { own, builder: { migrator } } }: IndexedPrimary,
  index: ShardIndex,
  caller: StateLevel,
): Obstacle | undefined {
  const { outdated, lacksDefault } = own.firstMarks(index);
  const newest = own.newestVersion(index);
  if (newest > caller.stateVersion) return newerSessions(newest, caller);
  const isOutdated = outdated !== undefined && versionOfMark(outdated.key) < caller.stateVersion;
  // After a rollback, the code is right to miss the sessions without a field that it has no default for.
  const expectsDefaults = caller.defaulted.length > 0 && covers(caller, index.spec);
  if (!isOutdated && (lacksDefault === undefined || !expectsDefaults)) return undefined;
  const [failure] = migrator.failuresOf(index);
  if (failure !== undefined) {
    return {
      reason: `waits for the session ${
        JSON.stringify(failure.key)
      }, which cannot be migrated: ${failure.reason}`,
    };
  }
  const isAble = isOutdated
    ? migrator.canMigrate(index)
    : hasDefaultsOf(type.definition, index.spec);
  const what = isOutdated ? "sessions to be migrated" : "the defaults of its fields to be stored";
  return {
    reason: `waits for ${what}${isAble ? "" : " by a host with newer code"}`,
    needsNewerHost: !isAble,
  };
}
