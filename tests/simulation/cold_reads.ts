// Watches how hosts read their stored rows.
import { BlockStore } from "../../plugins/data/sessions/host/lsm/block_store.ts";
import type { Simulation } from "../../simulation.ts";

/** Counts the reads of blocks until disposed. Those in the background take `delayMs`. */
export function watchReads(sim: Simulation, delayMs: number) {
  const { read, fetchAll } = BlockStore.prototype;
  const reads = {
    blocking: 0,
    background: 0,
    backgroundBytes: 0,
    [Symbol.dispose]: () => void Object.assign(BlockStore.prototype, { read, fetchAll }),
  };
  BlockStore.prototype.read = function (id) {
    reads.blocking++;
    return read.call(this, id);
  };
  BlockStore.prototype.fetchAll = async function (ids) {
    reads.background++;
    await sim.run(delayMs);
    const blocks = await fetchAll.call(this, ids);
    for (const block of blocks.values()) reads.backgroundBytes += block.length;
    return blocks;
  };
  return reads;
}

/** Restarts a node, so that all its rows are on disk only. */
export async function makeCold(sim: Simulation, node): Promise<void> {
  await node.stop();
  await node.start();
  await sim.run(5000);
}
