/**
 * Passes an operator's state, as from an import or an undo, through this host's `migrate` and
 * schema.
 */
import { inCleanContext, MycnetError, raceTimeout, textOf } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { unknownFieldsOf } from "../../../shared/records/unknown_fields.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { VersionedState } from "../requests/states.ts";

/** How long `migrate` and the schema have for one state, in ms. */
const convertMs = 5000;

/** A state as it would be stored. */
export interface AcceptedState extends VersionedState {
  /** The names of its fields that the schema does not know, if they were asked for. */
  readonly unknownFields?: readonly string[] | undefined;
}

/** Checks a state with this host's code. @throws `invalid_argument` if the type refuses it. */
export async function checkHere(
  type: SessionType,
  key: string,
  given: VersionedState,
  namesUnknownFields: boolean,
  isEdited: boolean,
): Promise<AcceptedState> {
  const { stateVersion } = type;
  const inTime = <T>(work: () => T | Promise<T>): T | Promise<T> => {
    const result = inCleanContext(work);
    if (!(result instanceof Promise)) return result;
    return raceTimeout(type.host, convertMs, result, () => {
      throw new Error(`migrate or the schema did not return within ${convertMs} ms`);
    });
  };
  try {
    const state = await inTime(() => type.accept(key, given, isEdited));
    if (!namesUnknownFields) return { stateVersion, state };
    const schema = type.definition.session.state;
    const names = await inTime(() => unknownFieldsOf(schema, decodeState(state)));
    return { stateVersion, state, unknownFields: names && [...names] };
  } catch (error) {
    throw new MycnetError("invalid_argument", textOf(error));
  }
}
