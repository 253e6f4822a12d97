/**
 * Converts stored states to a newer `stateVersion` in memory, on any host that runs that version.
 *
 * During a deploy, a reader with the new code may query shards whose primaries run the old code.
 * Moving those shards to a new host would have calls store new states, which the old code could not
 * read after a rollback. So only the results of the query are converted.
 */
import { MycnetError, textOf } from "../../../../core/mod.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import {
  type ConvertedState,
  type ConvertInput,
  encodedStateOf,
  type KeyedState,
  keyedStateOf,
  type SessionShards,
  stateVersionOf,
} from "./states.ts";

/** A batch ends with the state that reaches either limit. */
const batchStates = 256;
const batchBytes = 512 * 1024;

/** Converts states on a host with the right code. @throws `unavailable` if there is none. */
export function convertStates(
  hosts: SessionShards,
  input: ConvertInput,
  preferred?: string,
): Promise<ConvertedState[]> {
  const failure = (isCertain: boolean): MycnetError => {
    const message = `no running host of "${hosts.type}" has the code of state version ` +
      `${input.stateVersion}, which has to convert older states`;
    const remedy = "Deploy the same definition on a host and on this node.";
    if (isCertain) return needsNewerCode(message, remedy);
    return new MycnetError("unavailable", message, { remedy });
  };
  return hosts.askAnyHost("convert", input, { preferred, failure });
}

/**
 * Converts the older states of a listing or a page to the caller's version.
 * @param onFailure gets the error for a state that cannot be migrated, which then stays as it is.
 * @throws `internal` if one cannot be migrated; `unavailable` if no host has that version.
 */
export async function inVersion(
  hosts: SessionShards,
  stateVersion: number,
  sessions: readonly ListedSession[],
  onFailure?: (key: string, error: Error) => void,
): Promise<readonly ListedSession[]> {
  // By stored state, since a history has several for one key.
  const converted = new Map<Uint8Array | undefined, Uint8Array>();
  for (const states of batchesOfOlder(sessions, stateVersion)) {
    const results = await convertStates(hosts, { stateVersion, states });
    for (const [at, { key, state }] of states.entries()) {
      const result = results[at];
      if (typeof result !== "string") converted.set(state, result.state);
      else if (onFailure) onFailure(key, cannotMigrate(hosts.type, key, result));
      else throw cannotMigrate(hosts.type, key, result);
    }
  }
  if (converted.size === 0) return sessions;
  return sessions.map((session) => {
    const [key, bytes, changedAt, timers] = session;
    const state = converted.get(encodedStateOf(session));
    return state === undefined ? session : [key, bytes, changedAt, timers, stateVersion, state];
  });
}

function* batchesOfOlder(
  sessions: readonly ListedSession[],
  wantedVersion: number,
): Generator<KeyedState[]> {
  let batch: KeyedState[] = [];
  let bytes = 0;
  for (const session of sessions) {
    const state = encodedStateOf(session);
    if (state === undefined || stateVersionOf(session) >= wantedVersion) continue;
    batch.push(keyedStateOf(session));
    bytes += state.length;
    if (batch.length < batchStates && bytes < batchBytes) continue;
    yield batch;
    batch = [];
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}

/** Returns the error of a read for which `migrate` has failed. */
export function cannotMigrate(type: string, key: string, cause: unknown): MycnetError {
  const message = `the state of ${type}/${key} cannot be migrated: ${textOf(cause)}`;
  return new MycnetError("internal", message, {
    remedy: "Fix the migrate handler, delete the session, or list without states.",
  });
}

/** Returns the error of a read that only newer code can make. */
export function needsNewerCode(message: string, remedy: string): MycnetError {
  return new MycnetError("unavailable", message, { remedy, details: { reason: "newer_state" } });
}
