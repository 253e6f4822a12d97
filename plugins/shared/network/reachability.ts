/** What the built-in plugins tell each other about nodes that cannot be dialled. */
import {
  type MemberStates,
  type Peers,
  type Topic,
  topic,
  type Transport,
} from "../../../core/mod.ts";

/** Member states that know which members can only dial out. */
export interface DialOutStates extends MemberStates {
  /** True if others cannot connect to this member, which may be this node. */
  dialsOut?(id: string): boolean;
}

/** A transport that knows whom its relays reach. */
export interface RelayTransport extends Transport {
  /** True if a linked relay has a direct link to this node. */
  hasRelayTo?(id: string): boolean;
}

/** Peers that know whom the relays of their transports reach. */
export interface RelayedPeers extends Peers, Pick<RelayTransport, "hasRelayTo"> {
  /** Returns advice on relays for a node that could not be reached, if a relay may be the cure. */
  relayAdvice?(id: string): string | undefined;
}

/** Emitted with a node's id when a relay has reported a link to it. */
export const relayFound: Topic<string> = topic("mycnet.relay_found");
