/** Sessions that exist only in the memory of their hosts. */
import { z } from "zod";
import { defineSession, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const cart = defineSession("cart", {
  version: 1,
  shards: 2,
  durability: "memory",
  ifLost: "empty",
  state: z.array(z.string()),
  methods: { add: { input: z.string(), output: z.void() } },
});

export function memorySessions(life: Life): Workload {
  const ledger = life.ledgers.open("memory");
  const items = async (node: Node) =>
    (await Array.fromAsync(node.sessions(cart).list())).flatMap((it) => it.state);
  return {
    host(node) {
      node.host(cart, {
        create: () => [],
        add(id, { state }) {
          life.startsWork(node, id);
          state.push(id);
        },
      });
    },
    async request(node, id) {
      await node.session(cart, `user-${life.sim.random.below(5)}`).add(id);
      ledger.acknowledge(id);
      await ledger.read("the listing of carts", () => items(node));
    },
    check: async (node) => ledger.compare(await items(node)),
  };
}
