/** Guaranteed messages to the worker, which takes each exactly once, and requests to it. */
import { z } from "zod";
import { defineMessage } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

const receipt = defineMessage("custom.receipt", z.string());
const echo = defineMessage("custom.echo", z.string(), z.string());

export function messages(life: Life): Workload {
  const ledger = life.ledgers.open("wipe");
  const received: string[] = [];
  return {
    needsWorker: true,
    start(node) {
      node.handle(echo, (id) => id);
      node.handle(receipt, async (id, { transaction }) => {
        await sleep(300);
        transaction(() => void received.push(id));
      });
    },
    async request(node, id) {
      const { name } = life.cluster.worker;
      await node.send(name, receipt, id, { reliability: "guaranteed" });
      ledger.acknowledge(id, node.id);
      const reply = await node.request(name, echo, id);
      if (reply !== id) life.sim.fail(`the reply to ${id} was ${reply}`);
    },
    check: () => ledger.compare(received),
  };
}
