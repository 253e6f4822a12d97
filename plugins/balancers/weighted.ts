/**
 * A weighted round-robin balancer: a node with half the weight gets half as many calls. Weights are
 * configured in `plugins.services.weights`, because the other balancers use them too. If none are
 * configured, nodes are weighted by `node.capacity.cpus`.
 */
import { RoundRobin } from "@mycnet/protocols/balancing";
import { z } from "zod";
import { type Balancer, balancer, type Candidate } from "../../core/contracts/services.ts";
import { definePlugin, type Plugin } from "../../core/kernel/plugin.ts";
import { perSubjectState } from "../shared/balancing.ts";

/** The `weighted` balancer plugin. It has no options. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "weighted",
  summary: "Distributes each service's calls across its nodes by weighted round-robin.",
  provides: balancer,
  needs: {},
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ id }): Balancer {
    const turns = perSubjectState(
      1024,
      () => new RoundRobin<Candidate>((it) => it.capacityWeight ?? it.weight),
    );
    return {
      id,
      select: (candidates, { subject, group }) => turns(group ?? subject).next(candidates),
    };
  },
});
export default plugin;
