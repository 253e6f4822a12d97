/** The request of `mycnet sessions migrate`. */
import type { MigrationCounts } from "../../../shared/views/migration_views.ts";
import type { ShardAsker, TypeShards } from "../../shards/requests/type_shards.ts";

/** The requests, by name. */
export interface MigrationRequests {
  /** Converts and stores the page of sessions after a key. The primary must have `schema`. */
  migrate(
    input: { schema: { stateVersion: number; digest: string }; after: string; dryRun: boolean },
  ): MigrationCounts & { next?: string | undefined };
}

/** The shards of a type, for a migration. */
export type MigrationShards = TypeShards & ShardAsker<MigrationRequests>;
