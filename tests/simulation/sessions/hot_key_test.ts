// Calls to one key wait in order. Only a lasting surplus may cost any of them.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { offer } from "../overload.ts";
import { once } from "./fixture.ts";
import { sleep } from "./program.ts";

const documents = defineTable("document", {
  state: z.object({ body: z.instanceof(Uint8Array) }),
  shards: 1,
});
const counter = defineSession("counter", {
  version: 1,
  shards: 1,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int(), outsideEffects: false } },
});

function serve(node: Node): void {
  node.host(documents);
  node.host(counter, {
    create: () => ({ count: 0 }),
    async add(_, { state }) {
      await sleep(10);
      return ++state.count;
    },
  });
}

async function start(sim: Simulation) {
  const owner = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  serve(owner.value);
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const asWorker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
  const { value: worker } = await sim.node("worker", asWorker);
  await worker.table(documents).put("hot", { body: new Uint8Array(1) }, { timeout: "60s" });
  return { owner, worker };
}

function noise(sim: Simulation, length: number): Uint8Array {
  return Uint8Array.from({ length }, () => sim.random.below(256));
}

scenario("a burst of puts to one key is answered if it fits its timeout", once, async (sim) => {
  const { worker } = await start(sim);
  sim.link("worker", "a", { bytesPerSecond: 1_250_000 });
  const body = noise(sim, 20_000);
  const put = () => worker.table(documents).put("hot", { body });
  await Promise.all(Array.from({ length: 125 }, put));
});

scenario("steady puts to one key outlast a pause of its owner", once, async (sim) => {
  const { owner, worker } = await start(sim);
  sim.link("worker", "a", { bytesPerSecond: 12_500_000 });
  const body = noise(sim, 100_000);
  const outcomes = await offer(sim, 50, 3, (at) => {
    if (at === 10) owner.pause(1500);
    return worker.table(documents).put("hot", { body });
  });
  // The owner may refuse the calls that have spent the pause in its socket.
  assert.ok(outcomes.answered >= 145, JSON.stringify(outcomes));
});

scenario("one call's short timeout fails no other call to its key", once, async (sim) => {
  const { worker } = await start(sim);
  const hot = worker.session(counter, "hot");
  await hot.add(undefined, { timeout: "60s" });
  const adds = (length: number) => Array.from({ length }, () => hot.add());
  await Promise.all([
    ...adds(10),
    assert.rejects(hot.add(undefined, { timeout: "50ms" }), { code: "deadline_exceeded" }),
    ...adds(390),
  ]);
});
