/**
 * Decides whether a shard can answer an index query completely.
 *
 * A partial answer would look like a correct one. So a query is refused while the index is being
 * built, while it cannot hold some session, and while it does not yet reflect the caller's version
 * of the code.
 */
import { decode } from "@mycnet/protocols/codec";
import { MycnetError } from "../../../../core/mod.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { ShardIndex } from "./catalog.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import { answering } from "./projections.ts";
import type { EntriesInput } from "./requests.ts";
import { sessionIn } from "./rows.ts";
import { asStored, covers, labelOf, specsOf, type StateLevel } from "./spec.ts";

/** Why an index does not answer. */
export interface Obstacle {
  /** Completes a sentence whose subject is the index. */
  readonly reason: string;
  /** Set if waiting does not help. */
  readonly code?: "conflict";
  /** Set if an operator has to act. */
  readonly remedy?: string;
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
  const problem = own.firstProblem(index);
  if (problem !== undefined) {
    const key = JSON.stringify(sessionIn(problem.key));
    const reason = `cannot hold the session ${key}: ${decode(problem.value!)}`;
    return { reason, code: "conflict", remedy: "Change or delete that session." };
  }
  if (index.filled === undefined) {
    const { shard } = term.primary;
    return { reason: `is being built (shard ${shard} has read ${index.sessionsRead} sessions)` };
  }
  const wantsStoredStates = caller.stateVersion === asStored.stateVersion;
  if (wantsStoredStates) return undefined;
  const hasViewForCaller = answering(index, caller) !== undefined;
  if (!hasViewForCaller) {
    const isCallerNewerThanHosts = !covers(index.spec, caller);
    if (isCallerNewerThanHosts) {
      return { reason: "waits for a host that has the caller's definition" };
    }
    return {
      reason: `is reading the sessions with the code of state version ${caller.stateVersion}`,
    };
  }
  if (!own.hasDivergedFrom(index, caller.stateVersion)) return undefined;
  return { ...newerSessions(own.newestVersion(index), caller), needsNewerCaller: true };
}

/**
 * Refuses a query if the schema check has found stored states that do not match this host's schema
 * in an indexed field, because the query would miss them. Callers with the earlier schema are not
 * refused.
 * @throws `conflict`.
 */
export function checkStatesFit(type: SessionType, { signature, schema }: EntriesInput): void {
  const { definition, mismatchedFields } = type;
  if (mismatchedFields.size === 0) return;
  const spec = specsOf(definition).find((it) => it.signature === signature);
  if (spec === undefined || schema !== fingerprintOf(definition.session.state).digest) return;
  // The set has top-level fields, and "" if a state is wrong as a whole.
  const isMismatched = (path: string): boolean => {
    const [topLevelField] = path.split(".");
    return mismatchedFields.has("") || mismatchedFields.has(topLevelField);
  };
  const field = [...spec.on, spec.orderBy].find((it) => it !== undefined && isMismatched(it));
  if (field === undefined) return;
  const message = `${labelOf(type.name, spec)} could miss sessions, because stored states do not ` +
    `match the changed schema in "${field}"`;
  throw new MycnetError("conflict", message, {
    remedy: "Raise stateVersion and add migrate, go back to the earlier schema, or correct them.",
  });
}

function newerSessions(newest: number, { stateVersion }: StateLevel): Obstacle {
  return {
    reason: `has sessions of state version ${newest}, but the code has version ${stateVersion}`,
    remedy:
      "Deploy the newer code. If those sessions are gone, run `mycnet sessions rebuild-index`.",
  };
}
