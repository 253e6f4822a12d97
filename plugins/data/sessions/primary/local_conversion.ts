/** Converts stored states in memory with this host's code. */
import { encode } from "@mycnet/protocols/codec";
import { inCleanContext, raceTimeout, sessionLimits, textOf } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { checkLimit } from "../handlers/draft.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { fillDefaults } from "../state/state_defaults.ts";
import { entriesOf, haveSamePlaces } from "../indexes/entries.ts";
import { isSameLevel } from "../indexes/projections.ts";
import type { ConvertedState, ConvertInput, KeyedState } from "../indexes/requests.ts";
import { type IndexSpec, specsOf } from "../indexes/spec.ts";
import { checkHere } from "./local_check.ts";

/** How long `migrate` has for one state, in ms. */
const migrateMs = 10_000;

/** The same while queries wait, for a state that it has failed for. */
const retryMs = 100;

/** Converts states with this host's code. Returns null if that is not the wanted one. */
export async function convertHere(
  type: SessionType,
  { stateVersion, index, isSupplied, states }: ConvertInput,
): Promise<ConvertedState[] | null> {
  const spec = index &&
    specsOf(type.definition).find((it) =>
      it.signature === index.signature && isSameLevel(it, { ...index, stateVersion })
    );
  const lacksIndex = index !== undefined && spec === undefined;
  if (type.stateVersion !== stateVersion || lacksIndex) return null;
  const results: ConvertedState[] = states.map(() => "migrate did not return in time");
  const all = states.map(async (it, at) => {
    const converting = isSupplied ? checkHere(type, it.key, it, true) : convertOne(type, it, spec);
    results[at] = await converting.catch(textOf);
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
