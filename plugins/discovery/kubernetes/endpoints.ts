/** Reads nodes and zones from a Service's EndpointSlices. */
import { type DiscoveredNode, formatHostPort } from "../../../core/mod.ts";
import type { Endpoint, EndpointSlice } from "../../shared/kubernetes/types.ts";

/** The number of a slice's TCP port with this name, or the given number. */
export function portOf({ ports }: EndpointSlice, port: string | number): number | undefined {
  if (typeof port === "number") return port;
  return ports?.find(({ name, protocol = "TCP" }) => name === port && protocol === "TCP")?.port;
}

/**
 * One node for each pod that may be dialled, with an address of each IP family.
 *
 * Slices change one at a time, so a pod can be in several, with different conditions. It is left
 * out if any says that it is terminating, which is final. Whether pods that are not ready are
 * listed is the Service's choice: `publishNotReadyAddresses` marks them all `ready`.
 *
 * The nodes have no id, because a node's id need not be the name of its pod.
 */
export function nodesOf(slices: readonly EndpointSlice[], port: string | number): DiscoveredNode[] {
  const pods = new Map<string, { readonly endpoint: Endpoint; readonly addresses: Set<string> }>();
  const terminating = new Set<string>();
  for (const slice of slices) {
    const number = portOf(slice, port);
    // FQDN slices are deprecated, and have no defined meaning.
    if (number === undefined || slice.addressType === "FQDN") continue;
    for (const endpoint of slice.endpoints ?? []) {
      const { addresses: [ip], conditions, targetRef } = endpoint;
      const key = targetRef?.uid ?? targetRef?.name ?? ip;
      if (conditions?.terminating) terminating.add(key);
      if (conditions?.ready === false) continue;
      if (!pods.has(key)) pods.set(key, { endpoint, addresses: new Set() });
      pods.get(key)!.addresses.add(formatHostPort(ip, number));
    }
  }
  return [...pods].filter(([key]) => !terminating.has(key)).map(([, { endpoint, addresses }]) => ({
    addresses: [...addresses].sort(),
    metadata: {
      ready: `${endpoint.conditions?.serving ?? true}`,
      ...endpoint.targetRef?.name !== undefined && { pod: endpoint.targetRef.name },
      ...endpoint.zone !== undefined && { zone: endpoint.zone },
    },
  }));
}

/** The endpoint of a pod. A terminating one belongs to an earlier pod of the same name. */
export function endpointOf(slices: readonly EndpointSlice[], pod: string): Endpoint | undefined {
  return slices.flatMap((it) => it.endpoints ?? [])
    .find(({ targetRef, conditions }) => targetRef?.name === pod && !conditions?.terminating);
}
