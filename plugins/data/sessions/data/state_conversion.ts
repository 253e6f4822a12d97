/**
 * Converts stored states in memory, on any host that has the wanted code. So a canary serves the
 * queries of its version without taking over shards, whose calls would store its states.
 */
import { encode } from "@mycnet/protocols/codec";
import { textOf } from "@mycnet/protocols/text";
import { sessionLimits } from "../../../../core/contracts/sessions.ts";
import { inCleanContext } from "../../../../core/kernel/async_context.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { raceTimeout } from "../../../../core/kernel/host.ts";
import type { ListedSession } from "../../../shared/backup/shard_requests.ts";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import { checkLimit } from "../host/draft.ts";
import type { SessionType } from "../host/session_type.ts";
import { fillDefaults } from "../host/state_defaults.ts";
import { entriesOf, haveSamePlaces } from "../indexes/entries.ts";
import { isSameLevel } from "../indexes/projections.ts";
import type { ConvertedState, ConvertInput, IndexHosts, KeyedState } from "../indexes/requests.ts";
import { type IndexSpec, specsOf } from "../indexes/spec.ts";

/** How long `migrate` has for one state, in ms. */
const migrateMs = 10_000;
/** The same while queries wait, for a state that it has failed for. */
const retryMs = 100;
/** One request has at most so many states, and ends with the one that passes this size. */
const batchStates = 256;
const batchBytes = 512 * 1024;

/** Converts states with this host's code. Returns null if that is not the wanted one. */
export async function convertHere(
  type: SessionType,
  { stateVersion, index, states }: ConvertInput,
): Promise<ConvertedState[] | null> {
  const spec = index &&
    specsOf(type.definition).find((it) =>
      it.signature === index.signature && isSameLevel(it, { ...index, stateVersion })
    );
  const lacksIndex = index !== undefined && spec === undefined;
  if (type.stateVersion !== stateVersion || lacksIndex) return null;
  const results: ConvertedState[] = states.map(() => "migrate did not return in time");
  const all = states.map(async (it, at) => {
    results[at] = await convertOne(type, it, spec).catch(textOf);
  });
  const trusted = all.filter((_, at) => !states[at].hasFailed);
  await Promise.all([
    raceTimeout(type.host, migrateMs, Promise.all(trusted), () => []),
    raceTimeout(type.host, retryMs, Promise.all(all), () => []),
  ]);
  return [...results];
}

async function migrateOne(
  type: SessionType,
  stored: KeyedState,
  spec: IndexSpec | undefined,
): Promise<ConvertedState> {
  const migrate = () => inCleanContext(() => type.migrate(stored.key, stored));
  const { state } = await migrate();
  if (spec === undefined) return { state };
  const termsOf = (it: Uint8Array) =>
    entriesOf(spec, decodeState(it), type.stateVersion).terms.join();
  const terms = termsOf(state);
  if (terms === termsOf(stored.state)) return { state };
  const second = await migrate();
  return { state, isRandom: terms !== termsOf(second.state) };
}

async function convertOne(
  type: SessionType,
  stored: KeyedState,
  spec: IndexSpec | undefined,
): Promise<ConvertedState> {
  if (stored.stateVersion < type.stateVersion) return await migrateOne(type, stored, spec);
  const schema = type.definition.session.state;
  const first = decodeState(stored.state);
  if (spec === undefined || !fillDefaults(schema, first)) return { state: stored.state };
  const state = encode(first, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  const second = decodeState(stored.state);
  fillDefaults(schema, second);
  const placesOf = (it: unknown) => entriesOf(spec, it, type.stateVersion);
  return { state, isComputed: !haveSamePlaces(placesOf(first), placesOf(second)) };
}

/**
 * Converts the older states of a listing or a page to the caller's version.
 * @throws `internal` if one cannot be migrated; `unavailable` if no host has that version.
 */
export async function inVersion(
  hosts: IndexHosts,
  stateVersion: number,
  sessions: readonly ListedSession[],
): Promise<readonly ListedSession[]> {
  const converted = new Map<string, Uint8Array>();
  for (const states of batchesOf(sessions, stateVersion)) {
    const results = await hosts.convert({ stateVersion, states });
    for (const [at, { key }] of states.entries()) {
      const result = results[at];
      if (typeof result === "string") throw cannotMigrate(hosts.type, key, result);
      converted.set(key, result.state);
    }
  }
  if (converted.size === 0) return sessions;
  return sessions.map((session) => {
    const [key, bytes, changedAt, timers] = session;
    const state = converted.get(key);
    return state === undefined ? session : [key, bytes, changedAt, timers, stateVersion, state];
  });
}

function* batchesOf(sessions: readonly ListedSession[], below: number): Generator<KeyedState[]> {
  let batch: KeyedState[] = [];
  let bytes = 0;
  for (const [key, , , , stateVersion, state] of sessions) {
    if (state === undefined || stateVersion >= below) continue;
    batch.push({ key, stateVersion, state });
    bytes += state.length;
    if (batch.length < batchStates && bytes < batchBytes) continue;
    yield batch;
    batch = [];
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}

/** Returns the error of a read that would return a state which `migrate` fails for. */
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
