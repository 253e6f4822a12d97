/** The hot standby of the memory guide. The region holds the ids of its requests as text. */
import { once } from "node:events";
import { z } from "zod";
import { defineService, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { keepRunning } from "../watch.ts";

const tickets = defineService("tickets", {
  version: 1,
  methods: {
    sell: { input: z.string(), output: z.void() },
    sold: { input: z.void(), output: z.string() },
  },
});
const options = { bytes: 65_536, wait: Infinity, requireBackup: true, ifLost: "empty" } as const;

async function standBy(life: Life, node: Node): Promise<void> {
  while (true) {
    await using region = await node.memory("tickets", options);
    const { bytes } = region;
    await using _serving = node.serve(tickets, {
      async sell(id) {
        life.startsWork(node, id);
        bytes.set(new TextEncoder().encode(` ${id}`), bytes.indexOf(0));
        await region.commit();
      },
      async sold() {
        const text = new TextDecoder().decode(bytes.slice(0, bytes.indexOf(0)));
        await region.commit();
        return text;
      },
    });
    await once(region.signal, "abort");
  }
}

export function regions(life: Life): Workload {
  const ledger = life.ledgers.open("memory");
  return {
    host: (node) => void keepRunning(life, node, "the standby", () => standBy(life, node)),
    async request(node, id) {
      await node.client(tickets).sell(id);
      ledger.acknowledge(id);
    },
    check: async (node) => ledger.compare((await node.client(tickets).sold()).split(" ")),
  };
}
