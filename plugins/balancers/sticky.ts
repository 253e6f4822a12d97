/**
 * Sticky: calls of one `affinity` stay on the node that got the first of them, as a session does.
 *
 * That node is chosen as `adaptive` does, and keeps the affinity when others come; one that is lost
 * hands it on to the next. It is forgotten an hour after its last call. Each caller remembers its own:
 * where several are to find the same node, `consistent_hash` is the one.
 */
import { cheaperOfTwo } from "@mycnet/protocols/balancing";
import { z } from "zod";
import { type Balancer, balancer, type Candidate } from "../../core/contracts/services.ts";
import { metricsSources } from "../../core/contracts/telemetry.ts";
import { duration } from "../../core/kernel/config.ts";
import { definePlugin, type Plugin } from "../../core/kernel/plugin.ts";
import { adaptiveExponents, HotSpots, spillAbove } from "../shared/balancing.ts";
import { LruCache } from "../shared/lru_cache.ts";

/** Where the calls of one affinity to one service go. */
interface Place {
  readonly subject: string;
  /** Empty before the first call. */
  node: string;
  /** Where it stood among the candidates last time, which spares the search while they stay. */
  index: number;
}

function placeOf(places: Place[], subject: string): Place {
  for (const place of places) if (place.subject === subject) return place;
  const place = { subject, node: "", index: 0 };
  places.push(place);
  return place;
}

function indexOf(candidates: readonly Candidate[], node: string): number {
  return candidates.findIndex(({ id }) => id === node);
}

/** The plugin. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "sticky",
  summary: "Routes calls with the same affinity key to the node that served the first one.",
  provides: balancer,
  needs: {},
  config: z.strictObject({
    idle: duration("1h", { minMs: 1 })
      .describe("How long an affinity key is remembered after its last call."),
    maxAffinities: z.int().min(1).max(10_000_000).default(100_000)
      .describe(
        "Maximum number of affinity keys remembered. The least recently used are evicted first.",
      ),
    spillAbove,
  }).meta({ "x-remote": ["idle", "maxAffinities", "spillAbove"] }),
  setup(
    { id, config: { idle: maxAgeMs, maxAffinities: maxEntries, spillAbove }, host, contribute },
  ): Balancer {
    const limits = { maxEntries, maxAgeMs };
    const places = new LruCache<Place[]>(() => limits);
    const hot = new HotSpots(spillAbove, () => host.now());
    contribute(metricsSources, hot.metrics);
    const random = () => host.random();
    const best = (nodes: readonly Candidate[]) => cheaperOfTwo(nodes, adaptiveExponents, random);
    return {
      id,
      among: ({ affinity }) => affinity === undefined ? "linked" : "all",
      select(candidates, { subject, group, affinity }) {
        if (affinity === undefined) return best(candidates);
        const nowMs = host.now();
        const known = places.get(affinity, nowMs) ?? places.set(affinity, [], nowMs);
        const place = placeOf(known, group ?? subject);
        if (candidates[place.index]?.id !== place.node) {
          const found = indexOf(candidates, place.node);
          place.index = found < 0 ? best(candidates) : found;
          place.node = candidates[place.index].id;
          if (found < 0) return place.index;
        }
        const { index } = place;
        if (candidates.length === 1 || !hot.spills(candidates[index])) return index;
        // A draw that meets the busy node again takes its neighbour: no list of the others is made.
        const other = best(candidates);
        return other === index ? (index + 1) % candidates.length : other;
      },
    };
  },
});
export default plugin;
