/**
 * Frees the space of deleted and replaced rows, before a database shrinks.
 *
 * A write does not know the size of the row that it replaces, so the merges after a flush go by
 * numbers of rows. They miss a few large dead rows among many small live ones. This pass measures
 * the partitions that may be _sparse_ in that way, and merges those that are.
 */
import type { Host } from "../../../../../core/mod.ts";
import type { ShardDatabase } from "../database/database.ts";
import { StoredRows } from "../stored/stored_rows.ts";

/** A pass ends once it has read this many partitions that needed no merge. */
const maxMisses = { busy: 2, idle: 64 } as const;
/** The pause after each partition, in ms. Without one, a database in memory would block calls. */
const pauseMs = 1;

interface Candidate {
  readonly rows: StoredRows;
  /** The start of the partition. */
  readonly low: string;
  readonly newestSstable: number;
}

/** Runs one pass over the open shards. Returns true if it has left work for another. */
export async function compact(
  database: ShardDatabase,
  host: Pick<Host, "sleep">,
  isIdle: boolean,
): Promise<boolean> {
  const shards = StoredRows.openedOf(database);
  for (const rows of shards) await rows.merge();
  // Partitions that have long been unchanged come first. Further writes get the others merged
  // anyway.
  const candidates = shards.flatMap(candidatesOf).sort((a, b) => a.newestSstable - b.newestSstable);
  let missesLeft: number = isIdle ? maxMisses.idle : maxMisses.busy;
  for (const { rows, low } of candidates) {
    if (database.isClosed) return false;
    if (missesLeft === 0) return true;
    const hasMerged = await rows.mergeIfSparse(low);
    if (!hasMerged) missesLeft--;
    await host.sleep(pauseMs);
  }
  return false;
}

function candidatesOf(rows: StoredRows): Candidate[] {
  const { partitions } = rows.tree.version;
  return partitions.filter((it) => it.mayBeSparse).map(({ low, sstables }) => ({
    rows,
    low,
    newestSstable: sstables[0].id,
  }));
}
