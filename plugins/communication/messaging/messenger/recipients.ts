/**
 * Chooses the recipients of a guaranteed broadcast.
 *
 * Other broadcasts go to the nodes that are up. A guaranteed one must also wait for those that are
 * cut off, have crashed or are restarting, but not for a script that will never return.
 */
import type { Peers } from "../../../../core/mod.ts";
import type { DeliveryWithDepartures } from "../../../shared/calls/guaranteed.ts";

/** The other nodes that get a guaranteed broadcast. */
export interface Recipients {
  /** The full nodes and workers that have not left for good. */
  readonly servers: readonly string[];
  /** The client nodes that are present. */
  readonly clients: readonly string[];
}

/** @param knownServers the other full nodes and workers that gossip or the spores know of. */
export function guaranteedRecipients(
  peers: Pick<Peers, "list" | "ids" | "link" | "hasLeft">,
  delivery: DeliveryWithDepartures,
  knownServers: Iterable<string>,
): Recipients {
  const servers = new Set(knownServers);
  const clients: string[] = [];
  const present = new Set(peers.ids());
  for (const { id, type, state } of peers.list()) {
    const hasLeft = peers.hasLeft?.(id) ?? state === "left";
    if (type === "hyphae" || hasLeft) servers.delete(id);
    else servers.add(id);
    if (type === "hyphae" && present.has(id)) clients.push(id);
  }
  for (const id of servers) {
    if (peers.link(id) !== undefined) continue;
    if (peers.hasLeft?.(id) || delivery.hasDeparted?.(id)) servers.delete(id);
  }
  return { servers: [...servers], clients };
}
