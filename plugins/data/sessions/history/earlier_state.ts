/**
 * Checks an old state from a history before an undo or a revert stores it again.
 *
 * The state may have a version that `migrate` no longer handles. `migrate` need not throw then. It
 * may return the state unconverted, and a schema with defaults would accept that and lose its data.
 */
import { isDeepStrictEqual } from "node:util";
import { isPlain, MycnetError } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { acceptState } from "../primary/state_writer.ts";
import type { VersionedState } from "../requests/states.ts";
import { LostFields } from "../schema/lost_fields.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import type { HistoryPrimary } from "./history_primary.ts";

/** Like `acceptState`, but also refuses a state that loses a field and gains a default instead. */
export async function acceptEarlierState(
  primary: HistoryPrimary,
  key: string,
  earlier: VersionedState,
  dryRun = false,
): Promise<Uint8Array> {
  const { type } = primary;
  const accepted = await acceptState(primary, key, earlier, dryRun);
  if (earlier.stateVersion === type.stateVersion) return accepted;
  const gained = defaultedField(type, decodeState(earlier.state), decodeState(accepted));
  if (gained === undefined) return accepted;
  const lostFields = new LostFields(type);
  await lostFields.add({ key, ...earlier }, accepted);
  const { retiredFields = [] } = type.definition;
  const lost = lostFields.findings().find((it) => !retiredFields.includes(it.field ?? ""));
  if (lost === undefined) return accepted;
  throw new MycnetError(
    "invalid_argument",
    `${lost.reason}, and leaves "${gained}" at its default; convert version ` +
      `${earlier.stateVersion} in migrate, or list the stored field in retiredFields`,
  );
}

/** Returns a field that the stored state lacks, and that has its default in the converted one. */
function defaultedField(
  type: SessionType,
  stored: unknown,
  converted: unknown,
): string | undefined {
  if (!isPlain(stored) || !isPlain(converted)) return undefined;
  return Object.keys(converted).filter((name) => !Object.hasOwn(stored, name)).find((name) => {
    const { [name]: value, ...others } = converted;
    fillDefaults(type.definition.session.state, others);
    return isDeepStrictEqual(others[name], value);
  });
}
