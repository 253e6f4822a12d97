/** A node without a vote holds no lease, so it cannot notice an outage as a full node does. */
import type { HealthReport, Peers } from "../../../../core/mod.ts";

/** How long no full node may have been heard from. A restart of the only one takes less, in ms. */
const silenceMs = 30_000;

/** Reports an outage if no full node is left that could report it. */
export function healthOfFullNodes(peers: Peers, wallMs: number): HealthReport {
  if (peers.links().some(({ peer }) => peer.type === "sclerotia")) return { status: "healthy" };
  const known = peers.list().filter(({ type }) => type === "sclerotia");
  const areGone = known.every(({ state, lastSeen }) =>
    (state === "dead" || state === "left") && wallMs - lastSeen >= silenceMs
  );
  if (known.length === 0 || !areGone) return { status: "healthy" };
  const reason = "consensus is unavailable on this node: no full node is running or reachable";
  return { status: "degraded", reason, refusesWrites: true };
}
