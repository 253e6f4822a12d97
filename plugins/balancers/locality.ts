/**
 * A balancer that prefers the local rack, then the local datacenter, then other datacenters. The
 * rack is preferred until it has eight times as many requests in flight. Round-trip time decides
 * between equally distant nodes, and between nodes that have no configured location.
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { costPlugin } from "../shared/calls/balancing.ts";

/** The `locality` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "locality",
  summary: "Prefers nodes in the same rack, then in the same datacenter.",
  exponents: { connections: 1, distance: 3, roundTrip: 1 },
});
export default plugin;
