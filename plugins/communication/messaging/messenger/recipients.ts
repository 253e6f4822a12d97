/**
 * Chooses the recipients of a guaranteed broadcast.
 *
 * Other broadcasts go to the nodes that are up. A guaranteed one must also wait for those that are
 * cut off, have crashed or are restarting, but not for a script that will never return.
 */
import type { Member, Peers } from "../../../../core/mod.ts";

/**
 * Gossip reports a stop as a leave. A member that is known only from gossip is expected back for so
 * long, which is also how long a stopped peer is remembered.
 */
const expectedBackMs = 3_600_000;

/** The other nodes that get a guaranteed broadcast. */
export interface Recipients {
  /** The full nodes and workers that have not left for good. */
  readonly servers: readonly string[];
  /** The client nodes that are present. */
  readonly clients: readonly string[];
}

/** @param members the other members of this cluster, as gossip knows them. */
export function guaranteedRecipients(
  peers: Pick<Peers, "list" | "ids" | "hasLeft">,
  members: readonly Member[],
  wallTime: number,
): Recipients {
  const servers: string[] = [];
  const clients: string[] = [];
  const present = new Set(peers.ids());
  const listed = new Set<string>();
  for (const { id, type, state } of peers.list()) {
    listed.add(id);
    const hasLeft = peers.hasLeft?.(id) ?? state === "left";
    if (type !== "hyphae" && !hasLeft) servers.push(id);
    else if (type === "hyphae" && present.has(id)) clients.push(id);
  }
  for (const { id, node, state, since } of members) {
    if (listed.has(id) || node?.type === "hyphae" || peers.hasLeft?.(id)) continue;
    if (state !== "left" || wallTime - since < expectedBackMs) servers.push(id);
  }
  return { servers, clients };
}
