/**
 * A balancer that uses consistent hashing with bounded loads (`protocols/balancing/rendezvous.ts`).
 *
 * All callers send calls with the same `affinity` key to the same node, unless that node is over
 * its load bound. The key stays there when other nodes join or leave. Calls without a key go to the
 * node with the fewest in-flight requests.
 */
import { AffinityTable, cheaperOfTwo } from "@mycnet/protocols/balancing";
import { shareOf } from "@mycnet/protocols/health";
import { z } from "zod";
import {
  type Balancer,
  balancer,
  type Candidate,
  definePlugin,
  metricsSources,
  type Plugin,
} from "../../core/mod.ts";
import { HotSpots, perSubjectState, spillAbove } from "../shared/calls/balancing.ts";

const leastConnections = { connections: 1, latency: 0, load: 0, distance: 0, bandwidth: 0 };

/**
 * The weight before the health adjustment. Each caller assesses health on its own, and all callers
 * must hash alike.
 */
const givenWeight = ({ weight, health }: Candidate) => weight / shareOf(health);

/** The `consistent_hash` balancer plugin. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "consistent_hash",
  summary: "Routes calls with the same affinity key to the same node by consistent hashing.",
  provides: balancer,
  needs: {},
  config: z.strictObject({
    bound: z.number().min(1.05).max(100).default(1.25).describe(
      "Load bound, as a multiple of a node's fair share of in-flight requests. Above it, " +
        "calls go to the next node.",
    ),
    leastBound: z.int().min(1).default(8)
      .describe("Minimum load bound: a node may always have this many requests in flight."),
    spillAbove,
  }).meta({ "x-remote": ["bound", "leastBound", "spillAbove"] }),
  setup({ id, config: { bound, leastBound, spillAbove }, host, contribute }): Balancer {
    const tables = perSubjectState(256, () => new AffinityTable(bound, leastBound, givenWeight));
    const random = () => host.random();
    const hot = new HotSpots(spillAbove, () => host.now());
    contribute(metricsSources, hot.metrics);
    return {
      id,
      among: ({ affinity }) => affinity === undefined ? "linked" : "all",
      select(candidates, { subject, group, affinity }) {
        if (affinity === undefined) return cheaperOfTwo(candidates, leastConnections, random);
        const table = tables(group ?? subject);
        const index = table.select(candidates, affinity);
        return hot.spills(candidates[index]) ? table.select(candidates, affinity, index) : index;
      },
    };
  },
});
export default plugin;
