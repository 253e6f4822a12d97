/** Slow calls and streams that must not run twice. */
import { z } from "zod";
import { defineService } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import { failovers, type Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

const printer = defineService("printer", {
  version: 1,
  methods: {
    print: { input: z.string(), output: z.void() },
    spell: { input: z.string(), stream: z.string() },
  },
});

export function services(life: Life): Workload {
  const ledger = life.ledgers.open();
  const printed: string[] = [];
  return {
    failoverMs: failovers.link,
    host(node) {
      node.serve(printer, {
        async print(id) {
          life.startsWork(node, id);
          printed.push(id);
          await sleep(Math.random() * 2000);
        },
        async *spell(id) {
          yield id.slice(0, 4);
          await sleep(500);
          yield id.slice(4);
        },
      });
    },
    async request(node, id) {
      const { print, spell } = node.client(printer);
      const [parts] = await Promise.all([Array.fromAsync(spell(id)), print(id)]);
      if (parts.join("") !== id) life.sim.fail(`the stream of ${id} was ${parts}`);
      ledger.acknowledge(id);
    },
    check: () => ledger.compare(printed),
  };
}
