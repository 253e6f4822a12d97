/** The request of `mycnet sessions migrate`. */
import type { MigrationCounts } from "../../../shared/views/migration_views.ts";
import type { ShardAsker, TypeShards } from "../../shards/requests/type_shards.ts";

/** The requests, by name. */
export interface MigrationRequests {
  /** Stores the next sessions in this schema, which the primary must have. */
  migrate(
    input: { schema: { stateVersion: number; digest: string }; after: string; dryRun: boolean },
  ): MigrationCounts & { next?: string | undefined };
}

/** The shards of a type, for a migration. */
export type MigrationShards = TypeShards & ShardAsker<MigrationRequests>;
