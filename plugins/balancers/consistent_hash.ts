/**
 * A balancer that uses consistent hashing (`protocols/balancing/rendezvous.ts`).
 *
 * All callers send calls with the same `affinity` key to the same node. A node that leaves gives up
 * its keys, and one that joins takes its share; no other key moves. A load bound is optional, since
 * it splits a busy key over several nodes. Calls without a key go to the node with the fewest
 * in-flight requests.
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
    bound: z.number().min(1.05).max(100).optional().describe(
      "Load bound, as a multiple of a node's fair share of in-flight requests. Above it, " +
        "calls go to the next node. Default: no bound, or 1.25 if leastBound is set.",
    ),
    leastBound: z.int().min(1).optional().describe(
      "Minimum load bound: a node may always have this many requests in flight. Default: no " +
        "bound, or 8 if bound is set.",
    ),
    spillAbove,
  }).meta({ "x-remote": ["bound", "leastBound", "spillAbove"] }),
  setup({ id, config: { bound, leastBound, spillAbove }, host, contribute }): Balancer {
    const least = bound === undefined && leastBound === undefined ? Infinity : leastBound;
    const tables = perSubjectState(256, () => new AffinityTable(bound, least, givenWeight));
    const random = () => host.random();
    const hot = new HotSpots(spillAbove, () => host.now());
    contribute(metricsSources, hot.metrics);
    return {
      id,
      among: ({ affinity }) => affinity === undefined ? "linked" : "all",
      select(candidates, { subject, group, affinity }) {
        if (affinity === undefined) return cheaperOfTwo(candidates, leastConnections, random);
        if (candidates.length === 1) return 0;
        const table = tables(group ?? subject);
        const index = table.select(candidates, affinity);
        return hot.spills(candidates[index]) ? table.select(candidates, affinity, index) : index;
      },
    };
  },
});
export default plugin;
