/** Takes a consumer over in each shard, without waiting for those that are down. */
import type { ConsumerClaim, ConsumerProgress, HistoryShards } from "./requests.ts";

/** A consumer's claims on the shards of its type. */
export interface ShardClaims {
  /** The listing of the shard that has answered first. */
  readonly listing: string;
  /** Returns a shard's progress, or null if it has none to continue. It asks again after a failure. */
  progressIn(shard: number): Promise<ConsumerProgress | null>;
}

/**
 * Resolves at the first answer, with undefined if that shard needs a new listing.
 * @param claim starts from the beginning if it has a `listing`.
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
