/** Workflow runs with steps, a sleep and a signal. Release 2 adds a step. A handler starts every other. */
import { z } from "zod";
import { defineSession, defineWorkflow } from "../../../../mod.ts";
import { Effects, unfinished } from "../effects.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const shipment = defineWorkflow("shipment", {
  version: 1,
  shards: 1,
  input: z.string(),
  signals: { paid: z.boolean() },
});
const dispatch = defineSession("dispatch", {
  version: 1,
  shards: 1,
  state: z.boolean(),
  methods: { start: { input: z.void(), output: z.void() } },
});
const retries = { attempts: 20 };

export function runs(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const effects = new Effects(life);
  let requests = 0;
  return {
    host(node, release) {
      node.host(dispatch, {
        create: () => false,
        start: (_, { key, workflow }) => workflow(shipment, key).start(key),
      });
      node.host(shipment, async (id, run) => {
        await run.step("pack", () => effects.performUnreliably(node, `packing of ${id}`), retries);
        if (release > 1) await run.step("label", () => {}, retries);
        // A request that fails between its two calls sends no signal.
        if (!await run.signal("paid", { timeout: "40s" })) return;
        await run.sleep("transit", "1s");
        await run.step("deliver", () => effects.perform(node, id), retries);
      });
    },
    async request(node, id) {
      if (requests++ % 2 === 0) await node.workflow(shipment, id).start(id);
      else await node.session(dispatch, id).start();
      await node.workflow(shipment, id).signal("paid", true);
      ledger.acknowledge(id);
    },
    async check(node) {
      const { counts } = await node.workflows(shipment).status();
      return [
        ...unfinished(counts, ["running", "waiting", "blocked", "stuck", "failed"]),
        ...ledger.compare(effects.done),
      ];
    },
  };
}
