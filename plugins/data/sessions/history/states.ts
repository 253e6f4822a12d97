/** Decodes the states of a history as a program's definition describes them. */
import { MycnetError, type SessionDefinition } from "../../../../core/mod.ts";
import { entryOf } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";

/** A state of a session, or its absence. */
export interface StateOfKey {
  readonly key: string;
  readonly stored: VersionedState | undefined;
}

/** Decodes states, after a host has migrated the older ones. @throws as `inVersion`. */
export async function decodeStates(
  hosts: SessionShards,
  definition: SessionDefinition,
  states: readonly StateOfKey[],
): Promise<unknown[]> {
  const listed = states.map(({ key, stored }): ListedSession =>
    stored === undefined ? [key, 0, 0, [], 0] : [key, 0, 0, [], stored.stateVersion, stored.state]
  );
  const converted = await inVersion(
    hosts,
    definition.session.stateVersion ?? 1,
    listed,
    (_, error) => {
      // The usual remedy, to delete the session, leaves the state in its history.
      const remedy = "Fix the migrate handler, or delete the session with --erase-history.";
      throw new MycnetError("internal", error.message, { remedy });
    },
  );
  return converted.map((it) => entryOf(definition, it).state);
}
