/** Sizes the caches of waiting runs from the node's memory limit. */
import { mebibyte } from "../../../../core/mod.ts";

const maxShardBytes = 16 * mebibyte;
/** The share of the limit that the caches take if the node leads every shard. */
const limitShare = 1 / 8;

/** Returns the size of one shard's cache on a node that hosts this many shards, in bytes. */
export function runCacheBytes(shards: number, memoryLimitBytes: number = Infinity): number {
  return Math.min(maxShardBytes, limitShare * memoryLimitBytes / shards);
}
