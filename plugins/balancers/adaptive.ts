/**
 * The default balancer. A node's cost is the product of its in-flight requests, latency, load and
 * distance (`protocols/balancing/cost.ts`).
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { adaptiveExponents, costPlugin } from "../shared/calls/balancing.ts";

/** The `adaptive` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "adaptive",
  summary: "Prefers nodes with low load, low latency and close locality.",
  exponents: adaptiveExponents,
});
export default plugin;
