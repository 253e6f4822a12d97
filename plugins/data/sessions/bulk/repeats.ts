/**
 * Recognizes a repeated import, so that it reports `unchanged` instead of a conflict. Comparing
 * states is not enough: a default such as the current time differs on each run.
 */
import { encode } from "@mycnet/protocols/codec";
import { isPlain } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { VersionedState } from "../requests/states.ts";
import { itemsOf } from "../../../shared/records/state_defaults.ts";

/**
 * Returns `given` with the stored value for each field that parsing has added to it. If parsing
 * turns that into the stored state, the import is a repeat.
 * @param accepted `given` after parsing.
 */
export function withStoredDefaults(
  given: VersionedState,
  accepted: VersionedState,
  stored: VersionedState,
): VersionedState {
  const state = decodeState(given.state);
  copyAddedFields(state, decodeState(accepted.state), decodeState(stored.state));
  return { stateVersion: given.stateVersion, state: encode(state, "state") };
}

function copyAddedFields(given: unknown, accepted: unknown, stored: unknown): void {
  if (isPlain(given) && isPlain(accepted) && isPlain(stored)) {
    for (const name of Object.keys(accepted)) {
      if (given[name] !== undefined) copyAddedFields(given[name], accepted[name], stored[name]);
      else if (accepted[name] !== undefined) given[name] = stored[name];
    }
    return;
  }
  const acceptedItems = itemsOf(accepted);
  const storedItems = itemsOf(stored);
  itemsOf(given).forEach((it, at) => copyAddedFields(it, acceptedItems[at], storedItems[at]));
}
