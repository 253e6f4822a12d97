/** One busy key. Every node reads it as soon as a write is answered, and must see that write once. */
import { z } from "zod";
import { defineSession, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const ids = z.array(z.string());
const roll = defineSession("roll", {
  version: 1,
  shards: 1,
  state: ids,
  methods: {
    append: { input: z.string(), output: z.void() },
    read: { input: z.void(), output: ids, readOnly: true },
    readCopy: { input: z.void(), output: ids, readOnly: true, anyCopy: true },
  },
});

export function register(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const rollOf = (node: Node) => node.session(roll, "only");
  const read = async (node: Node) => {
    const method = life.sim.random.pick(["read", "readCopy"] as const);
    const shown = await ledger.read(`${method} through ${node.id}`, () => rollOf(node)[method]());
    // What one read has shown, all later ones must show.
    for (const id of shown) if (!ledger.writes.has(id)) ledger.acknowledge(id);
  };
  return {
    weight: 5,
    host(node) {
      node.host(roll, {
        create: () => [],
        append: (id, { state }) => void state.push(id),
        read: (_, { state }) => state,
        readCopy: (_, { state }) => state,
      });
    },
    async request(node, id) {
      await rollOf(node).append(id);
      ledger.acknowledge(id);
      life.load.everywhere(`the read after ${id}`, read);
    },
    check: async (node) => ledger.compare(await rollOf(node).read()),
  };
}
