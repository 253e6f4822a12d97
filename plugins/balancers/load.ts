/**
 * A balancer that uses the load that servers report with each response, which includes the load
 * from other clients. This node's in-flight requests count too, because the last report may be
 * stale.
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { costPlugin } from "../shared/calls/balancing.ts";

/** The `load` balancer plugin. */
const plugin: Plugin<Balancer> = costPlugin({
  name: "load",
  summary: "Prefers nodes that report lower load.",
  exponents: { connections: 1, load: 4, byCapacity: true },
});
export default plugin;
