/** Decides whether a shard's part of an index gives a whole answer to the code that asks. */
import { decode } from "@mycnet/protocols/codec";
import type { Primary } from "../host/shard.ts";
import type { ShardIndex } from "./catalog.ts";
import { sessionIn, versionOfMark } from "./rows.ts";
import { covers, hasDefaultsOf, type StateLevel } from "./spec.ts";

/** Why an index does not answer. */
export interface Obstacle {
  /** Completes a sentence whose subject is the index. */
  readonly reason: string;
  /** Set if waiting does not help. */
  readonly code?: "conflict";
  /** Set if an operator has to act. */
  readonly remedy?: string;
  readonly needsNewerHost?: boolean;
}

/** The level of a caller that sees states as they are stored, such as an operator. */
export const asStored: StateLevel = { stateVersion: 0, defaulted: [] };

/** Returns why the answer to a caller could be partial, if it could. */
export function obstacleTo(
  { type, term, indexes: { own, builder: { migrator } } }: Primary,
  index: ShardIndex,
  caller: StateLevel,
): Obstacle | undefined {
  const { outdated, lacksDefault, problem } = own.firstMarks(index);
  if (problem !== undefined) {
    const reason = `cannot hold the session ${JSON.stringify(sessionIn(problem.key))}: ${
      decode(problem.value!)
    }`;
    return { reason, code: "conflict", remedy: "Change or delete that session." };
  }
  if (!covers(index.spec, caller)) {
    return { reason: "waits for a host that has the caller's definition", needsNewerHost: true };
  }
  if (index.filled === undefined || !covers(index.filled, caller)) {
    return {
      reason:
        `is being built (shard ${term.primary.shard} has read ${index.sessionsRead} sessions)`,
    };
  }
  if (caller.stateVersion === asStored.stateVersion) return undefined;
  const newest = own.newestVersion(index);
  if (newest > caller.stateVersion) {
    return {
      reason:
        `has sessions of state version ${newest}, but the code has version ${caller.stateVersion}`,
      remedy:
        "Deploy the newer code. If those sessions are gone, run `mycnet sessions rebuild-index`.",
    };
  }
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
