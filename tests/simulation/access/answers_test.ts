// What another node has asked a confined device for needs no grant.
import assert from "node:assert/strict";
import { z } from "zod";
import { bulk, policy } from "../../../core/mod.ts";
import { defineWorkflow } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { bytes, orders, start, startDevice } from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const rule = { tags: { role: "meter" }, only: true, host: [orders.yes.name] };
const survey = defineWorkflow("survey", { version: 1, input: z.int(), output: z.int(), shards: 1 });

scenario("a child on a device reports to its parent, and does no more", once, async (sim) => {
  const hub = await start(sim, "hub", { plugins: { policy: { allow: [rule] } } });
  const device = await startDevice(sim);
  await device.host(orders.yes, (input) => input + 1).whenReady();
  await hub.host(survey, (input, run) => run.child("order", orders.yes, input)).whenReady();
  assert.equal(await hub.workflow(survey, "march").execute(1, { timeout: "30s" }), 2);
  await assert.rejects(device.workflow(survey, "march").cancel(), {
    message: /add "call": \["survey\/cancel:march"\]/,
  });
});

scenario(
  "a device may send the byte stream that a node awaits, while it does",
  once,
  async (sim) => {
    const hub = await start(sim, "hub", { plugins: { policy: { allow: [rule] } } });
    const device = await startDevice(sim);
    await sim.run(1000);
    hub.get(bulk).handle("reply", (it) => it.accept().pipeTo(new WritableStream()));
    const send = () => device.get(bulk).send("hub", "reply", () => ReadableStream.from([bytes]));
    {
      using _ofAnother = hub.get(policy).allowAnswer("device-2", "bulk.data/reply");
      await assert.rejects(send(), { code: "permission_denied" });
      using _own = hub.get(policy).allowAnswer("device", "bulk.data/reply");
      await send();
    }
    await assert.rejects(send(), { code: "permission_denied" });
  },
);
