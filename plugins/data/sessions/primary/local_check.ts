/**
 * Passes an operator's state, as from an import or an undo, through this host's `migrate` and
 * schema.
 */
import { inCleanContext, MycnetError, raceTimeout, textOf } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { andThen, type Eventual } from "../../../shared/records/eventual.ts";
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

/**
 * Checks a state with this host's code. Returns a promise only if that code is asynchronous.
 * @throws `invalid_argument` if the type refuses it.
 */
export function checkHere(
  type: SessionType,
  key: string,
  given: VersionedState,
  namesUnknownFields: boolean,
  isEdited: boolean,
): Eventual<AcceptedState> {
  const { stateVersion } = type;
  const described = (state: Uint8Array): Eventual<AcceptedState> => {
    if (!namesUnknownFields) return { stateVersion, state };
    const names = unknownFieldsOf(type.definition.session.state, decodeState(state));
    return andThen(names, (it) => ({ stateVersion, state, unknownFields: it && [...it] }));
  };
  try {
    const accepted = inCleanContext(() => andThen(type.accept(key, given, isEdited), described));
    if (!(accepted instanceof Promise)) return accepted;
    return raceTimeout(type.host, convertMs, accepted, () => {
      throw new Error(`migrate or the schema did not return within ${convertMs} ms`);
    }).catch(refuse);
  } catch (error) {
    return refuse(error);
  }
}

function refuse(error: unknown): never {
  throw new MycnetError("invalid_argument", textOf(error));
}
