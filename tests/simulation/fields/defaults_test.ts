// The defaults that are stored with a job, a timer or a guaranteed message.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage, defineQueue, defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const start = simulatedNode({ plugins: { raft: true } });

scenario("each firing of a repeating timer gets its own default", once, async (sim) => {
  const input = z.object({ reference: z.string().default(() => crypto.randomUUID()) });
  const plan = defineSession("plan", {
    version: 1,
    shards: 1,
    state: z.object({}),
    methods: { begin: { input: z.void(), output: z.void() }, bill: { input, output: z.void() } },
  });
  const charged = new Set();
  const { value: node } = await sim.node("a", start);
  node.host(plan, {
    create: () => ({}),
    begin: (_, session) =>
      void session.setTimer("bill", { method: "bill", input: {}, every: "10s" }),
    bill: ({ reference }) => void charged.add(reference),
  });
  await sim.run(5000);
  await node.session(plan, "ada").begin();
  await sim.run(35_000);
  assert.equal(charged.size, 3);
});

scenario("a strict reader ignores the new default of an empty input", once, async (sim) => {
  const older = z.strictObject({ since: z.int().optional() });
  const newer = older.extend({ batch: z.int().default(100) });
  const queueOf = (input: z.ZodType) => defineQueue("sync", { version: 1, input });
  const inputs: unknown[] = [];
  const { value: node } = await sim.node("a", start);
  node.work(queueOf(older), (input) => void inputs.push(input));
  node.handle(defineMessage("custom.sync", older), (input) => void inputs.push(input));
  await sim.run(5000);
  await node.queue(queueOf(newer)).add({});
  await node.send("a", defineMessage("custom.sync", newer), {}, { reliability: "guaranteed" });
  await sim.run(5000);
  assert.deepEqual(inputs, [{}, {}]);
});

scenario("a random default makes no conflict between two pages' equal jobs", once, async (sim) => {
  const trace = z.string().default(() => crypto.randomUUID());
  const queue = defineQueue("thumbs", { version: 1, input: z.object({ photo: z.int(), trace }) });
  const { value: node } = await sim.node("a", start);
  node.work(queue, () => sim.run(5000), { authorize: () => true });
  await sim.run(5000);
  const add = (name: string, photo: number) =>
    asClient(node, { name }).queue(queue).add({ photo }, { id: "thumb" });
  await add("jwt:ada", 7);
  for (const _phase of ["running", "finished"]) {
    assert.equal((await add("jwt:bob", 7)).duplicate, true);
    await assert.rejects(add("jwt:bob", 8), { code: "conflict" });
    await sim.run(10_000);
  }
});
