/**
 * Tells a shard's first history from those that follow an accepted loss.
 *
 * The lineage itself says so, so the shard's record needs no field for it.
 */
import { hash } from "node:crypto";

/** The highest random id, and so the highest lineage of a first history. */
const maxRandomId = 2 ** 52;

/** Returns the lineage of a history that follows a loss, for a random id. */
export function lineageAfterLoss(randomId: number): number {
  return maxRandomId + Math.ceil(randomId / 2);
}

/** True if a history has started from the remains of an earlier one. */
export function followsLoss(lineage: number | undefined): boolean {
  return lineage !== undefined && lineage > maxRandomId;
}

/** Names the losses that the histories of a log's shards follow. It is empty if there was none. */
export function lossesOf(lineages: readonly (number | undefined)[]): string {
  const losses = lineages.filter(followsLoss);
  return losses.length === 0 ? "" : hash("sha256", losses.join(), "base64url").slice(0, 16);
}
