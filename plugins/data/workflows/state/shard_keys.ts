/**
 * The keys that select a shard of a workflow. They depend on its number of shards, and are part of
 * the stored format. `keyInShard` appends digits to a prefix until the key hashes to the wanted
 * shard.
 *
 * Hosts take the number of shards from their definition, and the replication log refuses a host
 * whose number differs from the first host's. Callers use the log's number, whatever their
 * definition says.
 */
import { CallError, type WorkflowDefinition } from "../../../../core/mod.ts";
import { keyInShard } from "../../../shared/shards/placement.ts";

/** The number of shards by default. */
export const defaultShards = 12;

/** The key of a request whose caller only waits to learn the shards, and ignores the answer. */
export const anyShardKey = "@any";
const historyPrefix = "@history";
const wholeShardKey = /^@shard(?:\/(?<shards>\d+)\/)?\d+$/;

/** Returns the number of shards with which a definition is hosted. */
export function shardsOf({ workflow }: WorkflowDefinition): number {
  return workflow.shards ?? defaultShards;
}

/**
 * Returns the _group_ of a shard's rows: the prefix of their keys, which places them in that shard.
 */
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

/** Returns the key of a request about a whole shard. It includes the caller's number of shards. */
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
  const match = wholeShardKey.exec(key);
  if (match === null) return;
  const expected = Number(match.groups?.shards ?? defaultShards);
  if (expected === shards) return;
  const message = `"${workflow}" has ${shards} shards, but the calling node expects ${expected}`;
  throw new CallError("conflict", message, {
    remedy: "Try again.",
  });
}
