/** Calls of a service whose servers are often full. */
import { z } from "zod";
import { defineService } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import { failovers, type Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

const concurrency = 1;
const kiln = defineService("kiln", {
  version: 1,
  methods: { fire: { input: z.string(), output: z.void(), timeout: "30s" } },
});

export function places(life: Life): Workload {
  const ledger = life.ledgers.open();
  const fired: string[] = [];
  return {
    failoverMs: failovers.link,
    host(node) {
      let running = 0;
      node.serve(kiln, {
        async fire(id) {
          running++;
          if (running > concurrency) life.sim.fail(`${node.id} runs ${running} calls at once`);
          life.startsWork(node, id);
          fired.push(id);
          // The backlog of a burst must end well within a drain, which its callers may be in.
          await sleep(Math.random() * 80);
          running--;
        },
      }, { concurrency });
    },
    async request(node, id) {
      const { fire } = node.client(kiln);
      const parts = [1, 2, 3, 4].map((part) => `${id}/${part}`);
      await Promise.all(parts.map((part) => fire(part).then(() => ledger.acknowledge(part))));
    },
    check: () => ledger.compare(fired),
  };
}
