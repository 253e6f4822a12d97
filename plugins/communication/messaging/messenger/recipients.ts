/**
 * Chooses the recipients of a guaranteed broadcast.
 *
 * Other broadcasts go to the nodes that are up. A guaranteed one must also wait for those that are
 * cut off, have crashed or are restarting, but not for a script or a replaced pod, which never
 * return.
 */
import type { Peers } from "../../../../core/mod.ts";
import type { DeliveryWithRecords } from "../../../shared/calls/guaranteed.ts";

/** The other nodes that get a guaranteed broadcast. */
export interface Recipients {
  /** The full nodes and workers that have not left for good. */
  readonly servers: readonly string[];
  /** The client nodes that are present. */
  readonly clients: readonly string[];
}

/**
 * @param knownServers the other full nodes and workers that gossip or the spores know of, each with
 * whether it is ephemeral.
 */
export function guaranteedRecipients(
  peers: Pick<Peers, "list" | "get" | "ids" | "link" | "hasLeft">,
  delivery: DeliveryWithRecords,
  knownServers: ReadonlyMap<string, boolean>,
): Recipients {
  const hasLeft = (id: string): boolean =>
    peers.link(id) === undefined && (peers.hasLeft?.(id) || delivery.hasDeparted?.(id) || false);
  const servers = new Set(knownServers.keys());
  const ephemerals = new Set(knownServers.keys().filter((id) => knownServers.get(id)));
  const clients: string[] = [];
  const present = new Set(peers.ids());
  for (const { id, type, state, ephemeral } of peers.list()) {
    if (ephemeral) ephemerals.add(id);
    const isGone = peers.hasLeft?.(id) ?? state === "left";
    if (type === "hyphae" || isGone) servers.delete(id);
    else servers.add(id);
    if (type === "hyphae" && present.has(id)) clients.push(id);
  }
  for (const id of servers) if (hasLeft(id)) servers.delete(id);
  for (const id of delivery.rememberServers?.(servers, ephemerals) ?? []) {
    if (!servers.has(id) && peers.get(id)?.type !== "hyphae" && !hasLeft(id)) servers.add(id);
  }
  return { servers: [...servers], clients };
}
