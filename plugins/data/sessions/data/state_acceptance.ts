/** Checks a state that an operator supplies against a type's code, and stores nothing. */
import { inCleanContext, MycnetError, partsOf, raceTimeout, textOf } from "../../../../core/mod.ts";
import { unknownFieldsOf } from "../../../shared/encoding/unknown_fields.ts";
import type { VersionedState } from "../../../shared/shards/history_requests.ts";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import type { Primary } from "../host/hosted_shard.ts";
import type { SessionType } from "../host/session_type.ts";

/** How long `migrate` and the schema have for one state, in ms. */
const convertMs = 5000;
/** How long a dry run looks for a host with newer code, in ms. */
const newerHostMs = 10_000;

/** A state as it would be stored. */
export interface AcceptedState extends VersionedState {
  /** The names of its fields that the schema does not know, if they were asked for. */
  readonly unknownFields?: readonly string[] | undefined;
}

/** The options of {@linkcode checkState}. */
export interface CheckOptions {
  readonly dryRun?: boolean | undefined;
  readonly namesUnknownFields?: boolean | undefined;
}

/**
 * Checks a state for a session. If that takes newer code, the shard moves to a host that has it.
 * A dry run asks such a host instead, since the calls after a move would store its states.
 * @throws `invalid_argument` if the type refuses the state.
 */
export async function checkState(
  primary: Primary,
  key: string,
  given: VersionedState,
  { dryRun = false, namesUnknownFields = false }: CheckOptions = {},
): Promise<AcceptedState> {
  const { type, term } = primary;
  const neededVersion = Math.max(given.stateVersion, term.recordOf(key)?.stateVersion ?? 0);
  if (neededVersion > type.stateVersion) {
    if (dryRun) {
      const accepted = await checkOnNewerHost(primary, key, given, neededVersion);
      if (accepted !== undefined) return accepted;
    } else if (term.primary.requestNewerHost?.()) throw term.notOwner(false);
  }
  return await checkHere(type, key, given, namesUnknownFields);
}

/** Checks a state with this host's code. @throws `invalid_argument` if the type refuses it. */
export async function checkHere(
  type: SessionType,
  key: string,
  given: VersionedState,
  namesUnknownFields: boolean,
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
    const state = await inTime(() => type.accept(key, given));
    if (!namesUnknownFields) return { stateVersion, state };
    const schema = type.definition.session.state;
    const unknownFields = await inTime(() => unknownFieldsOf(schema, decodeState(state)));
    return { stateVersion, state, unknownFields };
  } catch (error) {
    throw new MycnetError("invalid_argument", textOf(error));
  }
}

/** Returns undefined if no host has that version. */
async function checkOnNewerHost(
  { indexes }: Primary,
  key: string,
  given: VersionedState,
  stateVersion: number,
): Promise<AcceptedState | undefined> {
  const hosts = await indexes.openHosts({ timeoutMs: newerHostMs });
  const states = [{ key, stateVersion: given.stateVersion, state: given.state }];
  const results = await hosts.convert({ stateVersion, states, isSupplied: true }).catch((error) => {
    if (Object(partsOf(error, "details").details).reason !== "newer_state") throw error;
  });
  if (results === undefined) return undefined;
  const [result] = results;
  if (typeof result === "string") throw new MycnetError("invalid_argument", result);
  return { stateVersion, state: result.state, unknownFields: result.unknownFields };
}
