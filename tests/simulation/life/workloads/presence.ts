/** Visitors who come and go on every node, and whom every node watches. */
import { z } from "zod";
import type { Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import { Watch } from "../watch.ts";
import type { Workload } from "../workload.ts";

const visitorsPerNode = 3;

export function presence(life: Life): Workload {
  const lobbyOf = (node: Node) => node.presence("lobby", z.boolean());
  const visitors = new WeakMap<Node, { key: string; entry: Disposable }[]>();
  const watch = new Watch(life, "the watch of presence", async function* (node) {
    const keys = new Set<string>();
    for await (const { joined, left } of lobbyOf(node).watch()) {
      for (const { key } of joined) keys.add(key);
      for (const { key } of left) keys.delete(key);
      yield [...keys];
    }
  });
  return {
    start: (node) => watch.start(node),
    async request(node, key) {
      const own = visitors.getOrInsert(node, []);
      own.push({ key, entry: await lobbyOf(node).track(key, true) });
      if (own.length > visitorsPerNode) own.shift()!.entry[Symbol.dispose]();
    },
    check() {
      const present = life.cluster.serving.flatMap(({ value }) => visitors.get(value) ?? []);
      return watch.compare(present.map((it) => it.key));
    },
  };
}
