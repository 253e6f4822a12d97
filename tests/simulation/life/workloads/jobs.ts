/**
 * Jobs, some delayed, failing, or added by a session's handler. Each must run, and only once unless
 * there is a fault.
 */
import { z } from "zod";
import { defineQueue, defineSession } from "../../../../mod.ts";
import { Effects, unfinished } from "../effects.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const mails = defineQueue("mails", { version: 1, input: z.string(), attempts: 20 });
const sender = defineSession("sender", {
  version: 1,
  shards: 1,
  state: z.object({}),
  methods: { send: { input: z.string(), output: z.void() } },
});

export function jobs(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const effects = new Effects(life);
  return {
    host(node) {
      node.work(mails, (id) => effects.performUnreliably(node, id), { concurrency: 2 });
      node.host(sender, { create: () => ({}), send: (id, { queue }) => void queue(mails).add(id) });
    },
    async request(node, id) {
      const { random } = life.sim;
      if (random.chance(0.3)) await node.session(sender, "shop").send(id);
      else await node.queue(mails).add(id, random.chance(0.5) ? { delay: "2s" } : {});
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
