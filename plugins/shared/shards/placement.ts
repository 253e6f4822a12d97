/**
 * Decides which shard a key belongs to. This is part of the stored format.
 *
 * A key's _group_ is its part before the first slash. The rows of an engine are always placed by
 * their group. Calls are placed as their type declares. A partitioned log places all keys by their
 * group, and its callers learn that from its records.
 */
import { shardOfKey } from "@mycnet/protocols/replication/keys";
import type { SessionDefinition } from "../../../core/mod.ts";

/** Whether a whole key selects its shard, or only its group. */
export type Placement = "key" | "group";

/** Names a call at the start of its error's message. */
export type CallLabel = (key: string, method: string, input: unknown) => string;

/** A session type that declares the placement of its calls. */
export interface PlacedType extends SessionDefinition {
  readonly placement: Placement;
  /** For a type that users do not know as one. Default: the route and the key. @internal */
  readonly labelCall?: CallLabel;
}

/** Returns the placement of a type's calls. */
export function placementOf(type: object): Placement {
  return (type as Partial<PlacedType>).placement ?? "key";
}

/** Returns the group of a key. */
export function groupOf(key: string): string {
  const slash = key.indexOf("/");
  return slash < 0 ? key : key.slice(0, slash);
}

/** Returns the part of a key whose hash selects its shard. */
export function placementKey(placement: Placement, key: string): string {
  return placement === "group" ? groupOf(key) : key;
}

/**
 * Returns the first key with a prefix whose hash selects a shard. Calls and backups carry only
 * keys, so that is how they name a shard.
 */
export function keyInShard(prefix: string, shard: number, shardCount: number): string {
  for (let salt = 0;; salt++) {
    const key = prefix + salt;
    if (shardOfKey(key, shardCount) === shard) return key;
  }
}

/** Returns the shard of a key, in a log with so many shards. */
export function shardIn(key: string, shardCount: number, isPartitioned: boolean): number {
  return shardOfKey(isPartitioned ? groupOf(key) : key, shardCount);
}

/** Returns the partition of a key or a prefix in a partitioned type. Without a slash it has none. */
export function partitionOf(key: string): string | undefined {
  return key.includes("/") ? groupOf(key) : undefined;
}
