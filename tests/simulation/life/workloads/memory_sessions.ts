/** Sessions that exist only in the memory of their hosts. */
import { z } from "zod";
import { defineSession } from "../../../../mod.ts";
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
    },
    async check(node) {
      const carts = await Array.fromAsync(node.sessions(cart).list());
      return ledger.compare(carts.flatMap((it) => it.state));
    },
  };
}
