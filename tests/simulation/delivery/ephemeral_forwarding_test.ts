// The handler of a guaranteed message on an ephemeral worker sends another one.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const order = defineMessage("custom.order", z.int());
const booking = defineMessage("custom.booking", z.int());

function startNode(sim: Simulation, id: string, program: (node: Node) => unknown, node = {}) {
  const start = simulatedNode({ node, plugins: { static: { seeds: ["a:7000"] }, file: {} } });
  return sim.node(id, async (host, context) => {
    const started = await start(host, context);
    program(started);
    return started;
  });
}

const ephemeral = { type: "rhizomorph", ephemeral: true };

scenario("a forwarded message outlives its worker, and holds up no other", once, async (sim) => {
  const handled: number[] = [];
  const booked = new Set<number>();
  const { value: a } = await startNode(sim, "a", () => {});
  const ledger = await startNode(
    sim,
    "ledger",
    (node) => node.handle(booking, (it) => void booked.add(it)),
  );
  const pod = await startNode(sim, "pod", (node) =>
    node.handle(order, async (id) => {
      await node.send("ledger", booking, id, guaranteed);
      handled.push(id);
    }), ephemeral);
  await sim.run(5000);
  await a.send("pod", order, 1, guaranteed);
  await sim.until(() => booked.has(1), 1000);

  await ledger.stop();
  for (const id of [2, 3]) await a.send("pod", order, id, guaranteed);
  await sim.run(1000);
  assert.deepEqual(handled, [1, 2, 3]);

  pod.wipe();
  await ledger.start();
  await pod.start();
  await sim.run(60_000);
  assert.deepEqual([...booked], [1, 2, 3]);
  assert.deepEqual(handled, [1, 2, 3, 2, 3]);
});

for (const other of ["left", "right"]) {
  scenario(
    `messages from "left" to "${other}" and back are all acknowledged`,
    once,
    async (sim) => {
      const seen: number[] = [];
      const bounce = (node: Node) =>
        node.handle(order, async (count, { from }) => {
          seen.push(count);
          if (count > 0) await node.send(from.id, order, count - 1, guaranteed);
        });
      await startNode(sim, "a", () => {});
      const { value: left } = await startNode(sim, "left", bounce, ephemeral);
      await startNode(sim, "right", bounce, ephemeral);
      await sim.run(5000);
      await left.send(other, order, 5, guaranteed);
      await sim.run(1000);
      assert.deepEqual(seen, [5, 4, 3, 2, 1, 0]);
    },
  );
}

scenario(
  "a message to an ephemeral node that is gone holds no acknowledgement",
  once,
  async (sim) => {
    let handled = 0;
    const { value: a } = await startNode(sim, "a", () => {});
    const gone = await startNode(sim, "gone", (node) => node.handle(booking, () => {}), ephemeral);
    await startNode(sim, "pod", (node) =>
      node.handle(order, async (id) => {
        if (id < 2) await node.send("gone", booking, id, guaranteed);
        handled++;
      }), ephemeral);
    await sim.run(5000);
    await a.send("pod", order, 0, guaranteed);
    await sim.run(1000);
    gone.crash();
    await Promise.all(
      Array.from({ length: 1100 }, (_, at) => a.send("pod", order, at + 1, guaranteed)),
    );
    await sim.until(() => handled === 1101, 10 * 60_000);
  },
);
