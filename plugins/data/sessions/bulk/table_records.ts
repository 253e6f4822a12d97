/**
 * An import that overwrites a table's record works like `put`: it keeps the stored fields that the
 * importer's schema does not declare.
 */
import { encode } from "@mycnet/protocols/codec";
import { sessionLimits } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { Declared } from "../../../shared/records/declared.ts";
import type { FieldMask } from "../../../shared/records/field_mask.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { VersionedState } from "../requests/states.ts";
import { replacedRecord } from "../tables/records.ts";

/** An imported record whose key exists. */
export interface Overwrite {
  readonly key: string;
  readonly given: VersionedState;
  /** `given` as the type has parsed it. */
  readonly accepted: VersionedState;
  readonly stored: VersionedState;
  /** The fields that the caller declares. Default: the host's. */
  readonly mask: FieldMask | undefined;
}

/** Returns an imported state with the stored fields that its caller does not declare. */
export async function overwrittenRecord(
  type: SessionType,
  { key, given, accepted, stored, mask }: Overwrite,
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
  const after = await replacedRecord(write, decodeState(accepted.state), before);
  return { stateVersion, state: encodeRecord(after) };
}

function encodeRecord(record: unknown): Uint8Array {
  const state = encode(record, "state");
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  return state;
}
