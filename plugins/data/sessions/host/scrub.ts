/** Reads the whole session database in the background, to find damage while other copies exist. */
import type { Host } from "../../../../core/kernel/host.ts";
import type { SessionDatabase } from "./database.ts";
import { ShardRows } from "./shard_rows.ts";

/** The pause after each step, in ms. */
const pauseMs = 10;

/** Checks every row once, and adds the missing checksums. @throws as a read or a write. */
export async function scrub(
  database: SessionDatabase,
  host: Host,
  signal: AbortSignal,
): Promise<void> {
  for (const shard of ShardRows.allOf(database)) {
    signal.throwIfAborted();
    const { table } = shard;
    const checkpoint = table.checkpoint();
    if (checkpoint?.sum === null) {
      await database.write([table.addChecksums([checkpoint])]);
    }
    for (let after = await shard.check(""); after !== undefined; after = await shard.check(after)) {
      await host.sleep(pauseMs, signal);
    }
  }
}
