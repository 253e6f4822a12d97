/** A balancer that draws a few servers at random, and calls the least busy of them. */
import {
  type Balancer,
  balancer,
  type Candidate,
  definePlugin,
  type Plugin,
} from "@mycnet/runtime/plugin";
import { z } from "zod";

function cost({ inFlight, weight }: Candidate): number {
  return (inFlight + 1) / weight;
}

const plugin: Plugin<Balancer> = definePlugin({
  name: "example",
  summary: "Calls the least busy of a few random servers.",
  provides: balancer,
  needs: {},
  config: z.strictObject({
    choices: z.int().min(1).max(16).default(2).describe("How many servers are compared."),
  }),
  setup: ({ id, config, host }): Balancer => ({
    id,
    cost,
    select(candidates) {
      // The host's randomness is seeded in simulations, so that they can be repeated.
      const draw = () => Math.floor(host.random() * candidates.length);
      let best = draw();
      for (let drawn = 1; drawn < config.choices; drawn++) {
        const other = draw();
        if (cost(candidates[other]) < cost(candidates[best])) best = other;
      }
      return best;
    },
  }),
});
export default plugin;
