/** Checks a state from a history before it is stored again. */
import { sameBytes } from "@mycnet/protocols/bytes";
import { MycnetError, parseValue } from "../../../../core/mod.ts";
import { strippedFields } from "../../../shared/encoding/unknown_fields.ts";
import type { VersionedState } from "../../../shared/shards/history_requests.ts";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import { acceptState } from "../data/state_writer.ts";
import type { Primary } from "../host/hosted_shard.ts";

/**
 * Like `acceptState`, but also refuses a state whose branch of `migrate` is gone. Such a `migrate`
 * may return it as it is, and a schema with defaults would then take it for an empty state.
 */
export async function acceptEarlierState(
  primary: Primary,
  key: string,
  earlier: VersionedState,
  dryRun = false,
): Promise<Uint8Array> {
  const { stateVersion, definition } = primary.type;
  const accepted = await acceptState(primary, key, earlier, dryRun);
  if (earlier.stateVersion === stateVersion) return accepted;
  const unmigrated = await acceptState(primary, key, { stateVersion, state: earlier.state }, dryRun)
    .catch(() => undefined);
  if (unmigrated === undefined || !sameBytes(unmigrated, accepted)) return accepted;
  const stored = decodeState(earlier.state);
  const parsed = await parseValue(definition.session.state, stored);
  const stripped = parsed.issues === undefined ? strippedFields(stored, parsed.value) : [];
  const unknown = stripped.find((it) => !definition.retiredFields?.includes(it.name));
  if (unknown === undefined) return accepted;
  const field = JSON.stringify(unknown.name);
  throw new MycnetError(
    "invalid_argument",
    `migrate left a state of version ${earlier.stateVersion} unchanged, and the schema lacks its ` +
      `field ${field}; convert that version in migrate, or list ${field} in retiredFields`,
  );
}
