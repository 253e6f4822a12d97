/**
 * What a session type's indexes add to the handling of its states: a check that every index can
 * hold a state, and the conversion of an older state for an index.
 *
 * A conversion migrates the state in memory, so that the index can be built without storing it
 * (projections.ts). That works only if the same state always gives the same indexed values.
 */
import { encode } from "@mycnet/protocols/codec";
import { inCleanContext, sessionLimits } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType, StateIndexing } from "../handlers/session_type.ts";
import type { ConvertedState, KeyedState } from "../requests/states.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import { entriesOf, haveSamePlaces } from "./entries.ts";
import { isSameLevel } from "./projections.ts";
import { type IndexSpec, labelOf, specsOf } from "./spec.ts";

/** See {@linkcode StateIndexing}. */
export const stateIndexing: StateIndexing = {
  check(type, state) {
    for (const spec of specsOf(type.definition)) {
      const { problem } = entriesOf(spec, decodeState(state), type.stateVersion);
      if (problem) {
        throw new Error(`${labelOf(type.name, spec)} cannot hold it: ${problem.message}`);
      }
    }
  },

  converter(type, { stateVersion, index }) {
    const level = { ...index!, stateVersion };
    const spec = specsOf(type.definition)
      .find((it) => it.signature === level.signature && isSameLevel(it, level));
    return spec && ((stored) => convertOne(type, stored, spec));
  },
};

/**
 * Migrates a state. If that changes its indexed values, a second run shows whether they are random.
 */
async function migrateOne(
  type: SessionType,
  stored: KeyedState,
  spec: IndexSpec,
): Promise<ConvertedState> {
  const migrate = () => inCleanContext(() => type.migrate(stored.key, stored));
  const { state } = await migrate();
  const termsOf = (it: Uint8Array) =>
    entriesOf(spec, decodeState(it), type.stateVersion).terms.join();
  const terms = termsOf(state);
  if (terms === termsOf(stored.state)) return { state };
  const second = await migrate();
  return { state, isRandom: terms !== termsOf(second.state) };
}

/**
 * Converts a state for an index. It fills in defaults twice, to notice one that differs each time.
 */
async function convertOne(
  type: SessionType,
  stored: KeyedState,
  spec: IndexSpec,
): Promise<ConvertedState> {
  if (stored.stateVersion < type.stateVersion) return await migrateOne(type, stored, spec);
  const schema = type.definition.session.state;
  const first = decodeState(stored.state);
  if (!fillDefaults(schema, first)) return { state: stored.state };
  const state = encode(first, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  const second = decodeState(stored.state);
  fillDefaults(schema, second);
  const placesOf = (it: unknown) => entriesOf(spec, it, type.stateVersion);
  return { state, isComputed: !haveSamePlaces(placesOf(first), placesOf(second)) };
}
