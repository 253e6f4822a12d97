/** Turns recorded changes into the entries that a program reads. */
import type { HistoryEntry, SessionDefinition } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { entryOf, listedState } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import type { RecordedChange } from "./requests.ts";

/** A decoded state, with its version if that is still an older one. */
interface ReadState {
  readonly state: unknown;
  readonly unconverted?: number;
}

/**
 * Returns an entry with migrated states. If `migrate` fails, the entry has the stored state
 * instead.
 */
export async function historyEntryOf(
  hosts: SessionShards,
  definition: SessionDefinition,
  change: RecordedChange,
): Promise<HistoryEntry<unknown>> {
  const { key, position, time, cause } = change;
  const before = await readState(hosts, definition, key, change.before);
  const after = await readState(hosts, definition, key, change.after);
  const entry = { position, time: new Date(time), cause, before: before.state, after: after.state };
  if (before.unconverted === undefined && after.unconverted === undefined) return entry;
  return { ...entry, unconverted: { before: before.unconverted, after: after.unconverted } };
}

async function readState(
  hosts: SessionShards,
  definition: SessionDefinition,
  key: string,
  stored: VersionedState | undefined,
): Promise<ReadState> {
  if (stored === undefined) return { state: undefined };
  const listed = listedState(key, stored.stateVersion, stored.state);
  const failures: Error[] = [];
  const version = definition.session.stateVersion ?? 1;
  const [converted] = await inVersion(hosts, version, [listed], (_, it) => failures.push(it));
  if (failures.length > 0) {
    return { state: decodeState(stored.state), unconverted: stored.stateVersion };
  }
  return { state: entryOf(definition, converted).state };
}
