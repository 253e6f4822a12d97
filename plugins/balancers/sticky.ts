/**
 * A balancer that keeps calls with the same `affinity` key on the node that served the first one.
 *
 * The first node is drawn by weight, and keeps the key for as long as it can take the key's calls.
 * Latency and load play no part, since a key outlasts a slow moment by far. Of two nodes drawn, the
 * nearer one wins.
 *
 * By default a key is forgotten an hour after its last call. Each caller has its own table:
 * use `consistent_hash` when several callers must pick the same node.
 */
import { cheaperOfTwo, type Exponents } from "@mycnet/protocols/balancing";
import { z } from "zod";
import {
  type Balancer,
  balancer,
  type Candidate,
  definePlugin,
  duration,
  metricsSources,
  type Plugin,
  type Selection,
} from "../../core/mod.ts";
import { adaptiveExponents, HotSpots, spillAbove } from "../shared/calls/balancing.ts";
import { LruCache } from "../shared/collections/lru_cache.ts";

/** The cost by which a new key is placed: only what does not change from moment to moment. */
const placementExponents: Exponents = {
  ...adaptiveExponents,
  connections: 0,
  latency: 0,
  load: 0,
};

/** The node of an affinity key within one destination of a service's routing rules. */
interface Assignment {
  readonly subject: string;
  /** Undefined while the service has no rules. */
  group: string | undefined;
  node: string;
  /**
   * The node's last index among the candidates. Avoids a search while the candidates are unchanged.
   */
  index: number;
  /** The number of the last selection that used it. */
  usedAt: number;
}

/** Returns a key's assignment for a call. A change of the rules alone moves no key. */
function assignmentOf(
  known: Assignment[],
  candidates: readonly Candidate[],
  selection: Selection,
): Assignment {
  for (const it of known) {
    if (it.subject !== selection.subject) continue;
    if (selection.group === undefined) return mergeGroups(known, it);
    if (it.group === selection.group) return it;
  }
  return addAssignment(known, candidates, selection);
}

/** The key keeps a node that it has in another destination, if that is a candidate here too. */
function addAssignment(
  known: Assignment[],
  candidates: readonly Candidate[],
  { subject, group }: Selection,
): Assignment {
  const inherited = known.find((it) => it.subject === subject && indexOf(candidates, it.node) >= 0);
  const created = { subject, group, node: inherited?.node ?? "", index: 0, usedAt: 0 };
  known.push(created);
  return created;
}

/** For a service without rules: merges its later assignments into `first`. The last used wins. */
function mergeGroups(known: Assignment[], first: Assignment): Assignment {
  for (let at = known.length - 1; known[at] !== first; at--) {
    if (known[at].subject !== first.subject) continue;
    const [other] = known.splice(at, 1);
    if (other.usedAt > first.usedAt) Object.assign(first, other);
  }
  first.group = undefined;
  return first;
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
  setup({ id, config, host, contribute, onReconfigure }): Balancer {
    let limits = { maxEntries: config.maxAffinities, maxAgeMs: config.idle };
    const places = new LruCache<Assignment[]>(() => limits);
    const hot = new HotSpots(config.spillAbove, () => host.now());
    onReconfigure((next) => {
      limits = { maxEntries: next.maxAffinities, maxAgeMs: next.idle };
      hot.setLimit(next.spillAbove);
      return true;
    });
    contribute(metricsSources, hot.metrics);
    const random = () => host.random();
    const best = (nodes: readonly Candidate[]) => cheaperOfTwo(nodes, adaptiveExponents, random);
    let selections = 0;
    return {
      id,
      among: ({ affinity }) => affinity === undefined ? "linked" : "all",
      select(candidates, selection) {
        const { affinity, keepsAffinity } = selection;
        if (affinity === undefined) return best(candidates);
        const nowMs = host.now();
        const known = places.get(affinity, nowMs) ?? places.set(affinity, [], nowMs);
        const place = assignmentOf(known, candidates, selection);
        if (!keepsAffinity) place.usedAt = ++selections;
        if (candidates[place.index]?.id !== place.node) {
          const found = indexOf(candidates, place.node);
          if (found < 0 && keepsAffinity) return best(candidates);
          place.index = found < 0 ? cheaperOfTwo(candidates, placementExponents, random) : found;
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
