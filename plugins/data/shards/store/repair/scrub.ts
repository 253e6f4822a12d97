/** Reads the whole database in the background, to find damage while other copies exist. */
import type { Host } from "../../../../../core/mod.ts";
import type { ShardDatabase } from "../database/database.ts";
import { StoredRows } from "../stored/stored_rows.ts";

/** It pauses after each step for as long as this rate takes, in bytes a millisecond. */
const bytesPerMs = 12 * 1024;
const minPauseMs = 10;

/** Checks every row once. @throws as a read or a write. */
export async function scrub(
  database: ShardDatabase,
  host: Host,
  signal: AbortSignal,
): Promise<void> {
  for (const shard of StoredRows.allOf(database)) {
    signal.throwIfAborted();
    await shard.checkpoint.check();
    for (let step = await shard.check(""); step; step = await shard.check(step.last)) {
      await host.sleep(Math.max(minPauseMs, step.total / bytesPerMs), signal);
    }
  }
}
