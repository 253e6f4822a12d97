/** The results of `mycnet sessions migrate` and its admin route. */

/** All failures are counted, and this many are named. */
const maxNamedFailures = 1000;

/** What a migration has done with some sessions. */
export interface MigrationCounts {
  /** The sessions that it has read. */
  sessions: number;
  /** Those that it has stored, or in a dry run would store. */
  migrated: number;
  /** Those that it had to leave as they are. */
  failed: number;
  /** How many are now stored in each `stateVersion`. */
  readonly versions: Record<string, number>;
  /** The first of those that have failed. */
  readonly failures: { readonly key: string; readonly reason: string }[];
}

/** The answer to one request. */
export interface MigrationStep extends MigrationCounts {
  /** The version of the hosts' code. */
  readonly stateVersion: number;
  readonly shards: number;
  readonly finishedShards: number;
  /** The `after` of the next request. Absent at the end. */
  readonly next?: string | undefined;
}

/** Returns the counts of no sessions. */
export function emptyCounts(): MigrationCounts {
  return { sessions: 0, migrated: 0, failed: 0, versions: {}, failures: [] };
}

/** Adds a part to a total, in place. */
export function addCounts(total: MigrationCounts, part: MigrationCounts): void {
  total.sessions += part.sessions;
  total.migrated += part.migrated;
  total.failed += part.failed;
  total.failures.push(...part.failures.slice(0, maxNamedFailures - total.failures.length));
  for (const [version, count] of Object.entries(part.versions)) {
    total.versions[version] = (total.versions[version] ?? 0) + count;
  }
}
