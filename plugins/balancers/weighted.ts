/**
 * A weighted round-robin balancer: a node with half the weight gets half as many calls. Weights are
 * configured in `plugins.services.weights`, because the other balancers use them too. If none are
 * configured, nodes are weighted by `node.capacity.cpus`.
 */
import type { Balancer, Plugin } from "../../core/mod.ts";
import { roundRobinPlugin } from "../shared/calls/balancing.ts";

/** The `weighted` balancer plugin. It has no options. */
const plugin: Plugin<Balancer> = roundRobinPlugin(
  "weighted",
  "Distributes each service's calls across its nodes by weighted round-robin.",
  (it) => it.capacityWeight ?? it.weight,
);
export default plugin;
