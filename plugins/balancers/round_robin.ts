/**
 * Round robin: each service's calls go to its nodes in turn. See
 * `protocols/balancing/round_robin.ts`.
 */
import { RoundRobin } from "@mycnet/protocols/balancing";
import { shareOf } from "@mycnet/protocols/health";
import { z } from "zod";
import { type Balancer, balancer, type Candidate } from "../../core/contracts/services.ts";
import { definePlugin, type Plugin } from "../../core/kernel/plugin.ts";
import { perSubjectState } from "../shared/balancing.ts";

/** The `round_robin` balancer plugin. It has no options. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "round_robin",
  summary: "Distributes each service's calls across its nodes in round-robin order.",
  provides: balancer,
  needs: {},
  config: z.strictObject({}).meta({ "x-remote": [] }),
  setup({ id }): Balancer {
    const turns = perSubjectState(
      1024,
      () => new RoundRobin<Candidate>(({ health }) => shareOf(health)),
    );
    return {
      id,
      select: (candidates, { subject, group }) => turns(group ?? subject).next(candidates),
    };
  },
});
export default plugin;
