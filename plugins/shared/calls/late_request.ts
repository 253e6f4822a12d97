/** The rule for requests that a partition may have held up in the network. */
import type { PeerLink } from "../../../core/mod.ts";

/**
 * After a silence of this length, in ms, a request waits even if its deadline cannot have passed: it
 * may have been cancelled. Shorter gaps are usual on a low-bandwidth network.
 */
const longSilenceMs = 2000;

/** Whether a request with so much time left must wait until its link has caught up. */
export function mayBeLate(
  { silenceMs }: NonNullable<PeerLink["catchingUp"]>,
  deadlineMs: number = Infinity,
): boolean {
  return silenceMs >= Math.min(deadlineMs, longSilenceMs);
}
