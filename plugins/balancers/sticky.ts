/**
 * A balancer that keeps calls with the same `affinity` key on the node that served the first one.
 *
 * The first node is chosen as by `adaptive`, and keeps the key when other nodes join. If it is
 * lost, the key moves to another node. By default a key is forgotten an hour after its last call.
 * Each caller has its own table: use `consistent_hash` when several callers must pick the same
 * node.
 */
import { cheaperOfTwo } from "@mycnet/protocols/balancing";
import { z } from "zod";
import {
  type Balancer,
  balancer,
  type Candidate,
  definePlugin,
  duration,
  metricsSources,
  type Plugin,
} from "../../core/mod.ts";
import { adaptiveExponents, HotSpots, spillAbove } from "../shared/calls/balancing.ts";
import { LruCache } from "../shared/collections/lru_cache.ts";

/** The node assigned to one affinity key for one service. */
interface Assignment {
  readonly subject: string;
  /** Empty before the first call. */
  node: string;
  /**
   * The node's last index among the candidates. Avoids a search while the candidates are unchanged.
   */
  index: number;
}

function assignmentOf(places: Assignment[], subject: string): Assignment {
  for (const place of places) if (place.subject === subject) return place;
  const place = { subject, node: "", index: 0 };
  places.push(place);
  return place;
}

function indexOf(candidates: readonly Candidate[], node: string): number {
  return candidates.findIndex(({ id }) => id === node);
}

/** The `sticky` balancer plugin. */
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
    const places = new LruCache<Assignment[]>(() => limits);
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
        const place = assignmentOf(known, group ?? subject);
        if (candidates[place.index]?.id !== place.node) {
          const found = indexOf(candidates, place.node);
          place.index = found < 0 ? best(candidates) : found;
          place.node = candidates[place.index].id;
          if (found < 0) return place.index;
        }
        const { index } = place;
        if (candidates.length === 1 || !hot.spills(candidates[index])) return index;
        // If the draw picks the busy node again, take its neighbour. This avoids allocating a
        // filtered list.
        const other = best(candidates);
        return other === index ? (index + 1) % candidates.length : other;
      },
    };
  },
});
export default plugin;
