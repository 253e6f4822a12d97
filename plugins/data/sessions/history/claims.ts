/**
 * Claims a consumer for this node in every shard. A claim stores the node's epoch as a fencing
 * token, and returns the consumer's progress in that shard.
 *
 * One shard that is down must not stop the consumer. So it starts at the first answer, and the
 * other shards join as they answer.
 */
import type { ConsumerClaim, ConsumerProgress, HistoryShards } from "./requests.ts";

/** A consumer's claims on the shards of its type. */
export interface ShardClaims {
  /**
   * The id of the listing that the first shard to answer is in. A listing is a pass over all
   * sessions.
   */
  readonly listing: string;
  /**
   * Returns a shard's progress, or null if it has none. After a failure, the next call claims
   * again.
   */
  progressIn(shard: number): Promise<ConsumerProgress | null>;
}

/**
 * Resolves at the first answer, with undefined if that shard has no progress to continue from.
 * @param claim with a `listing`, discards the stored progress and starts that listing.
 */
export async function claimShards(
  shards: HistoryShards,
  claim: ConsumerClaim & { readonly listing?: string },
): Promise<ShardClaims | undefined> {
  const claimShard: ShardClaims["progressIn"] = (it) => shards.ask(it, "claimConsumer", claim);
  const attempts = new Map(shards.all.map((it) => [it, claimShard(it)]));
  const first = await Promise.any(attempts.values()).catch(({ errors }: AggregateError) => {
    throw errors[0];
  });
  if (first === null) return undefined;
  return {
    listing: first.listing,
    progressIn(shard) {
      const attempt = attempts.get(shard) ?? claimShard(shard);
      attempts.delete(shard);
      return attempt;
    },
  };
}
