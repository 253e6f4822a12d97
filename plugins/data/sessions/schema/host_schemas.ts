/** Finds out which schema each host of a type runs. */
import { codeOf, type ReplicationLog } from "../../../../core/mod.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { HostFacts } from "../../shards/requests/requests.ts";
import type { TypeShards } from "../../shards/requests/type_shards.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import type { SchemaId } from "./history.ts";

/** A running host. */
export interface HostSchema extends HostFacts {
  readonly node: string;
}

/** Returns the schema of this host's code. */
export function schemaOf({ stateVersion, definition }: SessionType): SchemaId {
  return { stateVersion, digest: fingerprintOf(definition.session.state).digest };
}

/** Asks all hosts of a type, and leaves out those that are down or no longer host it. */
export async function runningSchemas(
  log: ReplicationLog,
  shards: TypeShards,
): Promise<HostSchema[]> {
  const nodes = (await log.status()).find((it) => it.name === shards.type)?.hosts ?? [];
  const answers = await Promise.all(nodes.map(async (node) => {
    try {
      return [{ ...await shards.inspect(node), node }];
    } catch (error) {
      if (codeOf(error) !== "unavailable") throw error;
      return [];
    }
  }));
  return answers.flat();
}
