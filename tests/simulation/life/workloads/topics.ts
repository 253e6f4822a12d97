/** Values that every node publishes, and to which every node subscribes. */
import { defineTopic, type Node } from "../../../../mod.ts";
import { Arrivals, numbered } from "../arrivals.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const news = defineTopic("news.{from}", numbered);

interface Publication {
  readonly id: string;
  readonly publisher: Node;
  readonly atMs: number;
  /** The processes whose subscriptions were in place before it. */
  readonly subscribers: readonly Node[];
}

export function topics(life: Life): Workload {
  const { cluster, sim } = life;
  const arrivals = new Arrivals(life, "the published value");
  const subscribed = new WeakSet<Node>();
  const gapAtMs = new WeakMap<Node, number>();
  const published: Publication[] = [];

  async function subscribe(node: Node): Promise<void> {
    const onGap = () => void gapAtMs.set(node, sim.now);
    await node.subscribe(news, {}, (it) => arrivals.note(node, it), { onGap });
    subscribed.add(node);
  }

  /** A subscriber that still runs has a value, or was told of a gap. */
  function silentLosses({ id, publisher, atMs, subscribers }: Publication): string[] {
    if (!cluster.isServing(publisher)) return [];
    return subscribers
      .filter((it) => cluster.isServing(it) && !arrivals.has(it, id))
      .filter((it) => (gapAtMs.get(it) ?? -Infinity) < atMs)
      .map((it) => `${id} of ${publisher.id} has not reached ${it.id}, which knows of no gap`);
  }

  return {
    start(node) {
      subscribe(node).catch((error) => {
        if (cluster.isServing(node)) life.failUnlessDisturbed(`${node.id} cannot subscribe`, error);
      });
    },
    async request(node, id) {
      const atMs = sim.now;
      const subscribers = cluster.serving.map((it) => it.value).filter((it) => subscribed.has(it));
      await node.publish(news, { from: node.id }, arrivals.next(node, id));
      published.push({ id, publisher: node, atMs, subscribers });
    },
    check: () => published.flatMap(silentLosses),
  };
}
