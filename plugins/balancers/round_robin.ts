/**
 * Round robin: each service's calls go to its nodes in turn. See
 * `protocols/balancing/round_robin.ts`.
 */
import { shareOf } from "@mycnet/protocols/health";
import type { Balancer, Plugin } from "../../core/mod.ts";
import { roundRobinPlugin } from "../shared/calls/balancing.ts";

/** The `round_robin` balancer plugin. It has no options. */
const plugin: Plugin<Balancer> = roundRobinPlugin(
  "round_robin",
  "Distributes each service's calls across its nodes in round-robin order.",
  ({ health }) => shareOf(health),
);
export default plugin;
