/**
 * A balancer for calls with large payloads: it ranks nodes by link bandwidth divided by latency.
 * Failures count as added latency, so an unreliable node gets fewer calls.
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { costPlugin } from "../shared/calls/balancing.ts";

/** The `adaptive_bandwidth` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "adaptive_bandwidth",
  summary: "Prefers nodes with high link bandwidth and low latency.",
  exponents: { connections: 1, latency: 1, bandwidth: 1 },
});
export default plugin;
