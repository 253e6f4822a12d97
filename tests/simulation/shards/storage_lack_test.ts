// A node that cannot keep durable data holds none, and says so.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable, defineWorkflow } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { Bank, once, patient } from "../backups/fixture.ts";
import { scenario } from "../harness.ts";

const greeting = defineWorkflow("greeting", { version: 1, input: z.null(), output: z.string() });
const notes = defineTable("note", { state: z.object({}), shards: 2 });

scenario("an ephemeral node names what no other node hosts", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const { value: pod } = await sim.node(
    "pod",
    simulatedNode({
      node: { type: "rhizomorph", cluster: "a", ephemeral: true },
      plugins: { static: { seeds: ["a:7000"] }, file: {}, raft: {} },
    }),
  );
  const hosted = pod.host(greeting, () => "hello");
  pod.host(notes);
  await assert.rejects(hosted.whenReady({ timeout: "10s" }), /because it is ephemeral/);
  assert.match(pod.health().reasons.join(), /"greeting".*ephemeral.*"note".*ephemeral/);

  bank.node.host(greeting, () => "hello");
  bank.node.host(notes);
  await hosted.whenReady(patient);
  assert.equal(await pod.workflow(greeting, "ada").execute(null, patient), "hello");
  assert.deepEqual(pod.health().reasons, []);
});
