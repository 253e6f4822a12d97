/**
 * A balancer that estimates a request's duration as a node's latency times its in-flight requests
 * (peak EWMA, as in Finagle and Linkerd).
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { costPlugin } from "../shared/calls/balancing.ts";

/** The `latency` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "latency",
  summary: "Prefers nodes with lower response latency.",
  exponents: { connections: 1, latency: 1, byCapacity: true },
});
export default plugin;
