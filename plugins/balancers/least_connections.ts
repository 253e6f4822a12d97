/**
 * A balancer that compares two nodes and picks the one with fewer in-flight requests from this
 * node, relative to its capacity. It suits uneven requests, because those accumulate on a slow
 * server.
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { costPlugin } from "../shared/calls/balancing.ts";

/** The `least_connections` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "least_connections",
  summary: "Prefers nodes with the fewest in-flight requests from this node.",
  exponents: { connections: 1, byCapacity: true },
});
export default plugin;
