/**
 * The keys that select a shard of a workflow. They depend on its number of shards, and are part of
 * the stored format.
 *
 * Hosts take that number from their definition, and the replication log keeps out those that differ
 * from the first. Callers use the log's number, whatever their definition says.
 */
import { CallError, type WorkflowDefinition } from "../../../../core/mod.ts";
import { keyInShard } from "../../../shared/shards/placement.ts";

/** The number of shards by default. */
export const defaultShards = 12;

/** The key of a request whose caller only waits to learn the shards, and ignores the answer. */
export const anyShardKey = "@any";
const historyPrefix = "@history";

/** Returns the number of shards with which a definition is hosted. */
export function shardsOf({ workflow }: WorkflowDefinition): number {
  return workflow.shards ?? defaultShards;
}

/** Returns the group of all rows of a shard. */
export function rowGroupOf(shard: number, shards: number): string {
  return keyInShard("", shard, shards);
}

/** Returns the key of a transaction step's session. Its group and its hash both select the shard. */
export function commitKeyOf(shard: number, shards: number, run: number, step: number): string {
  return keyInShard(`${rowGroupOf(shard, shards)}/commit/${run}.${step}.`, shard, shards);
}

/** Returns the key of the session in which a transaction stages its messages to a shard. */
export function stagedKeyOf(shard: number, shards: number, transaction: string): string {
  return keyInShard(`${rowGroupOf(shard, shards)}/staged/${transaction}.`, shard, shards);
}

/** Returns the key of a request about a whole shard. It tells how many the caller expects. */
export function wholeShardKeyOf(shard: number, shards: number): string {
  return keyInShard(shards === defaultShards ? "@shard" : `@shard/${shards}/`, shard, shards);
}

/** Returns the key of a `status` request that asks only for a shard's `EngineShard.history`. */
export function historyKeyOf(shard: number, shards: number): string {
  return keyInShard(historyPrefix, shard, shards);
}

/** True for a key of {@linkcode historyKeyOf}. */
export function isHistoryKey(key: string): boolean {
  return key.startsWith(historyPrefix);
}

/**
 * Refuses a request about a whole shard if its caller expects another number of them. Such a caller
 * would miss some runs, and count others twice.
 * @throws `conflict`.
 */
export function checkWholeShardKey(workflow: string, key: string, shards: number): void {
  const match = /^@shard(?:\/(\d+)\/)?\d+$/.exec(key);
  if (match === null) return;
  const expected = Number(match[1] ?? defaultShards);
  if (expected === shards) return;
  const message = `"${workflow}" has ${shards} shards, but the calling node expects ${expected}`;
  throw new CallError("conflict", message, {
    remedy: "Try again.",
  });
}
