/** Reads the whole database in the background, to find damage while other copies exist. */
import type { Host } from "../../../../../core/mod.ts";
import type { ShardDatabase } from "../database/database.ts";
import { StoredRows } from "../stored/stored_rows.ts";

/** Limits the scrub's rate, in bytes per ms. */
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
    let step = await shard.check("");
    while (step !== undefined) {
      await host.sleep(Math.max(minPauseMs, step.total / bytesPerMs), signal);
      step = await shard.check(step.last);
    }
  }
}
