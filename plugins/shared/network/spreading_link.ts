/** Spreads calls that need no order over a peer's call links. */
import type { PeerLink } from "../../../core/mod.ts";

/** A link that may share its QUIC connection with call links (plugins/cluster/peers/call_links.ts). */
export interface SpreadingLink extends PeerLink {
  /** Returns the link for the next unary call. Absent where spreading gains nothing. */
  readonly spread?: (() => PeerLink | undefined) | undefined;
}

/** Returns the link for a unary call that may overtake others: this one, or a less loaded one. */
export function spreadCall(link: SpreadingLink): PeerLink {
  return link.spread?.() ?? link;
}
