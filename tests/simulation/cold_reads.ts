// Watches how hosts read their stored rows.
import { ShardDatabase } from "../../plugins/data/shards/store/database/database.ts";
import { BlockStore } from "../../plugins/data/shards/store/lsm/block_store.ts";
import type { Simulation } from "../../simulation.ts";

/** Counts the reads of blocks until disposed. Those in the background take `delayMs`. */
export function watchReads(sim: Simulation, delayMs: number) {
  const { read } = BlockStore.prototype;
  const { read: readInBackground } = ShardDatabase.prototype;
  const reads = {
    blocking: 0,
    background: 0,
    backgroundBytes: 0,
    [Symbol.dispose]() {
      BlockStore.prototype.read = read;
      ShardDatabase.prototype.read = readInBackground;
    },
  };
  BlockStore.prototype.read = function (id) {
    reads.blocking++;
    return read.call(this, id);
  };
  ShardDatabase.prototype.read = async function (sql, values) {
    reads.background++;
    await sim.run(delayMs);
    const rows = await readInBackground.call(this, sql, values);
    reads.backgroundBytes += (rows[0].data as Uint8Array | null)?.length ?? 0;
    return rows;
  };
  return reads;
}

/** Restarts a node, so that all its rows are on disk only. */
export async function makeCold(sim: Simulation, node): Promise<void> {
  await node.stop();
  await node.start();
  await sim.run(5000);
}
