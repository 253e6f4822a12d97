/** Jobs, some delayed or failing. Each must run, and only once unless there is a fault. */
import { z } from "zod";
import { defineQueue } from "../../../../mod.ts";
import { Effects, unfinished } from "../effects.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const mails = defineQueue("mails", { version: 1, input: z.string(), attempts: 20 });

export function jobs(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const effects = new Effects(life);
  return {
    host: (node) =>
      void node.work(mails, (id) => effects.performUnreliably(node, id), { concurrency: 2 }),
    async request(node, id) {
      await node.queue(mails).add(id, life.sim.random.chance(0.5) ? { delay: "2s" } : {});
      ledger.acknowledge(id);
    },
    async check(node) {
      const { counts } = await node.queue(mails).status();
      return [
        ...unfinished(counts, ["waiting", "delayed", "running", "failed"]),
        ...ledger.compare(effects.done),
      ];
    },
  };
}
