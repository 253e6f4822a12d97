/** Checks a state that an operator supplies against a type's code, and stores nothing. */
import { MycnetError, partsOf } from "../../../../core/mod.ts";
import type { Eventual } from "../../../shared/records/eventual.ts";
import { convertStates } from "../requests/state_conversion.ts";
import type { VersionedState } from "../requests/states.ts";
import { type AcceptedState, checkHere } from "./local_check.ts";
import type { SessionPrimary } from "./session_runner.ts";

/** How long a dry run looks for a host with newer code, in ms. */
const newerHostMs = 10_000;

/** The options of {@linkcode checkState}. */
export interface CheckOptions {
  readonly dryRun?: boolean | undefined;
  readonly namesUnknownFields?: boolean | undefined;
  /** See `SessionType.accept`. */
  readonly isEdited?: boolean | undefined;
}

/**
 * Checks a state for a session. If that needs newer code, the shard moves to a host that has it. A
 * dry run must not move the shard, since calls would then store newer states, so it asks that host.
 * @throws `invalid_argument` if the type refuses the state.
 */
export function checkState(
  primary: SessionPrimary,
  key: string,
  given: VersionedState,
  { dryRun = false, namesUnknownFields = false, isEdited = false }: CheckOptions = {},
): Eventual<AcceptedState> {
  const { type, term } = primary;
  const neededVersion = Math.max(given.stateVersion, term.recordOf(key)?.stateVersion ?? 0);
  const needsNewerCode = neededVersion > type.stateVersion;
  if (needsNewerCode && dryRun) {
    return checkOnNewerHost(primary, key, given, neededVersion, isEdited)
      .then((accepted) => accepted ?? checkHere(type, key, given, namesUnknownFields, isEdited));
  }
  if (needsNewerCode) {
    const isMoving = term.primary.requestNewerHost();
    if (isMoving) throw term.notOwner(false);
  }
  return checkHere(type, key, given, namesUnknownFields, isEdited);
}

/** Returns undefined if no host has that version. */
async function checkOnNewerHost(
  { runner }: SessionPrimary,
  key: string,
  given: VersionedState,
  stateVersion: number,
  isEdited: boolean,
): Promise<AcceptedState | undefined> {
  const hosts = await runner.open({ timeoutMs: newerHostMs });
  const states = [{ key, ...given, basis: isEdited ? given : undefined }];
  const results = await convertStates(hosts, { stateVersion, states, isSupplied: true }).catch(
    (error) => {
      if (Object(partsOf(error, "details").details).reason !== "newer_state") throw error;
    },
  );
  if (results === undefined) return undefined;
  const [result] = results;
  if (typeof result === "string") throw new MycnetError("invalid_argument", result);
  return { stateVersion, state: result.state, unknownFields: result.unknownFields };
}
