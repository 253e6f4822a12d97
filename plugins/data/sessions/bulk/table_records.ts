/** Lets the caller's schema decide what a bulk write to a table stores, as it does for `put`. */
import { encode } from "@mycnet/protocols/codec";
import { sessionLimits } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { type ValuePath, withValuesWrittenBack } from "../../../shared/records/caught_values.ts";
import { runSteps } from "../../../shared/records/eventual.ts";
import { Declared, type FieldMask } from "../../../shared/records/field_mask.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { caughtPaths } from "../../../shared/records/stored_values.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { VersionedState } from "../requests/states.ts";
import { replacedRecord, withCallersValues } from "../tables/records.ts";

/** An imported record whose key exists. */
export interface Overwrite {
  readonly key: string;
  readonly given: VersionedState;
  /** `given` as the type has parsed it. */
  readonly accepted: VersionedState;
  readonly stored: VersionedState;
  /** The fields that the caller declares. Default: the host's. */
  readonly mask: FieldMask | undefined;
  /** See `TableCaller.caught`. */
  readonly caught: readonly ValuePath[] | undefined;
}

/**
 * Returns an accepted state with the values of the transforms that only its caller has.
 * @param parsed see `SessionWrite.parsed`.
 */
export function withCallersTransforms(
  { definition }: SessionType,
  given: VersionedState,
  accepted: VersionedState,
  parsed: Uint8Array | undefined,
): VersionedState {
  const { stateVersion } = accepted;
  if (parsed === undefined || given.stateVersion !== stateVersion) return accepted;
  const write = {
    schema: definition.session.state,
    sent: decodeState(given.state),
    parsedByCaller: decodeState(parsed),
  };
  return {
    stateVersion,
    state: encodeRecord(withCallersValues(write, decodeState(accepted.state))),
  };
}

/** Returns an imported state with the stored fields that its caller does not declare. */
export async function overwrittenRecord(
  type: SessionType,
  { key, given, accepted, stored, mask, caught = [] }: Overwrite,
): Promise<VersionedState> {
  // An import is also a way to repair a record that `migrate` fails for.
  const current = type.isOlder(stored)
    ? await type.migrate(key, stored).catch(() => undefined)
    : stored;
  // Only a dry run gets here with a layout that is newer than this host's.
  const { stateVersion } = type;
  if (current?.stateVersion !== stateVersion || accepted.stateVersion !== stateVersion) {
    return accepted;
  }
  const schema = type.definition.session.state;
  const before = decodeState(current.state);
  fillDefaults(schema, before);
  const declared = mask && given.stateVersion === stateVersion ? new Declared(mask) : undefined;
  const write = { schema, sent: decodeState(given.state), declared };
  const after = await runSteps(replacedRecord(write, decodeState(accepted.state), before));
  if (given.stateVersion !== stateVersion) return { stateVersion, state: encodeRecord(after) };
  const paths = [...await caughtPaths(schema, write.sent), ...caught];
  const restored = withValuesWrittenBack(after, write.sent, before, paths);
  return { stateVersion, state: encodeRecord(restored) };
}

function encodeRecord(record: unknown): Uint8Array {
  const state = encode(record, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  return state;
}
