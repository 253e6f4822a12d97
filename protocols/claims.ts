/**
 * Resolves conflicts between two machines that were assigned the same node name.
 *
 * Full nodes assign names without coordinating, so that joining works while some are down. Two of
 * them may therefore assign the same name concurrently. Each certificate carries a claim, which
 * renewals keep: the time of assignment in seconds since 1970, negated if the join token was not
 * bound to a name. The winner is:
 *
 * 1. the machine that got the name after a later removal of that name;
 * 2. otherwise a machine that an operator named, and of two such the later, which replaces the
 *    other;
 * 3. otherwise the earlier machine.
 *
 * All nodes compare in the same way, so they reject the same machine whenever they see the
 * conflict.
 */
import type { CertifiedName } from "./removals.ts";

/**
 * Returns the claim of a machine that is assigned a name now.
 * @param isNamed true if an operator chose the name for it.
 */
export function claimOf(nowMs: number, isNamed: boolean): number {
  const seconds = Math.max(1, Math.floor(nowMs / 1000));
  return isNamed ? seconds : -seconds;
}

/**
 * Compares the claims of two certificates for the same name.
 * @returns negative if the first wins, positive if the second wins, and 0 if they belong to the
 * same machine or cannot be compared, as when the CA issues no claims.
 */
export function compareClaims(a: CertifiedName, b: CertifiedName): number {
  if (a.key === b.key) return 0;
  if (a.removals !== b.removals) return b.removals - a.removals; // The one with fewer was removed.
  if (a.claim === undefined || b.claim === undefined) return 0;
  return b.claim - a.claim || (a.key < b.key ? -1 : 1);
}
