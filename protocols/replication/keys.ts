/** Maps keys to shards. Callers need this without the rest of replication. */
import { hashText } from "../balancing/rendezvous.ts";

/** Returns the shard of a key. Stored data depends on this function, so it must never change. */
export function shardOfKey(key: string, shards: number): number {
  return hashText(key) % shards;
}
