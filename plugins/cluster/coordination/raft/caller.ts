/** The part of the plugin that calls the Raft group. */
import { peerDown, peerHealth, type Peers } from "../../../../core/mod.ts";
import type { RaftScope } from "../raft.ts";
import { GroupClient } from "./client.ts";
import { followOffers } from "./offers.ts";

/** The group's client, which is told of the members' links and offers. */
export interface RaftCaller {
  readonly client: GroupClient;
  /** Whether a node answers. */
  hears(node: string): boolean;
}

/** Starts the part. */
export function startCaller({ id, host, needs, own }: RaftScope): RaftCaller {
  const { identity, peers, services } = needs;
  const isLinked = (node: string) => peers.link(node) !== undefined;
  // `link` returns no unhealthy link, so the node answers.
  const hears = (node: string) => node === identity.self.id || isLinked(node);
  const connect: Peers["connect"] = (node, options) => peers.connect(node, options);
  const node = identity.self.id;
  const datacenterOf = (it: string) => (it === node ? identity.self : peers.get(it))?.datacenter;
  const client = own(
    new GroupClient({ id, host, services, node, hears, isLinked, connect, datacenterOf }),
  );
  own(host.on(peerDown, ({ peer }) => {
    if (peer.type === "sclerotia") client.disconnected(peer.id);
  }));
  // The supervisor reports this node's own offer.
  own(followOffers(host, services, (id, offers) => id === node || client.offered(id, offers)));
  own(host.on(peerHealth, ({ peer, vitals }) => {
    if (peer.type === "sclerotia" && vitals.health === "unhealthy") client.lost(peer.id);
  }));
  return { client, hears };
}
