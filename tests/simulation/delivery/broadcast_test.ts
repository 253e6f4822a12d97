// Whom a guaranteed broadcast is stored for.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { peers } from "../../../core/mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const plugins = { static: { seeds: ["a:7000"] }, swim: { insecure: true } };

function broadcast(node: Node): ReturnType<Node["broadcast"]> {
  return node.broadcast("custom.revoke", Uint8Array.of(1), guaranteed);
}

scenario(
  "a guaranteed broadcast waits for nodes that are cut off or stopped",
  once,
  async (sim) => {
    const handled: string[] = [];
    const start = simulatedNode({ plugins });
    const { value: a } = await sim.node("a", start);
    const receiver: typeof start = async (...args) => {
      const node = await start(...args);
      node.handle("custom.revoke", () => void handled.push(node.id));
      return node;
    };
    await sim.node("cut", receiver);
    const stopped = await sim.node("stopped", receiver);
    const leaver = await sim.node("leaver", receiver);
    await sim.until(() =>
      a.get(peers).list().filter(({ state }) => state === "alive").length === 3
    );

    await leaver.value.cluster.leave();
    await sim.stop("stopped");
    sim.partition(["a"], ["cut"]);
    await sim.until(() => a.membership!.member("cut")?.state === "dead");
    assert.deepEqual(await broadcast(a), { sent: 2, failed: [] });
    sim.heal();
    await stopped.start();
    await sim.until(() => handled.length === 2);
    assert.deepEqual(handled.sort(), ["cut", "stopped"]);
  },
);

scenario("a guaranteed broadcast reaches a script, but does not wait for it", once, async (sim) => {
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  const client = simulatedNode({ plugins: { static: plugins.static }, node: { type: "hyphae" } });
  const { value: script } = await sim.node("script", client);
  await sim.until(() => a.get(peers).list().some(({ id }) => id === "script"));
  const handled = Promise.withResolvers<string>();
  const handler = script.handle("custom.revoke", (_, it) => handled.resolve(it.reliability));
  await broadcast(a);
  assert.equal(await handled.promise, "guaranteed");

  await handler[Symbol.asyncDispose]();
  await broadcast(a);
  await sim.stop("script");
  assert.deepEqual(await broadcast(a), { sent: 0, failed: [] });
  await sim.run(11 * 60_000);
  assert.deepEqual(a.health().reports.delivery, { status: "healthy" });
});

scenario("a guaranteed broadcast lists a node whose outbox is full", once, async (sim) => {
  const start = simulatedNode({ plugins: { ...plugins, delivery: { outbox: { rows: 4 } } } });
  const { value: a } = await sim.node("a", start);
  await sim.node("away", start);
  await sim.until(() => a.get(peers).list().some(({ id }) => id === "away"));
  sim.partition(["a"], ["away"]);
  let result = await broadcast(a);
  for (let n = 0; n < 8; n++) result = await broadcast(a);
  const failed = result.failed.map((it) => [it.node, it.ok || it.error.code]);
  assert.deepEqual(failed, [["away", "overloaded"]]);
});

scenario("a guaranteed broadcast waits for a client that stays connected", once, async (sim) => {
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  const client = simulatedNode({ plugins: { static: plugins.static }, node: { type: "hyphae" } });
  const { value: till } = await sim.node("till", client);
  await sim.until(() => a.get(peers).list().some(({ id }) => id === "till"));
  await broadcast(a);
  await sim.run(7 * 60_000);
  let runs = 0;
  const handler = till.handle("custom.revoke", () => void runs++);
  await sim.run(1000);
  assert.equal(runs, 1);

  // Only the broadcast is dropped once the client is gone.
  await handler[Symbol.asyncDispose]();
  await broadcast(a);
  await a.send("till", "custom.revoke", Uint8Array.of(2), guaranteed);
  await sim.stop("till");
  await sim.run(4 * 60_000);
  assert.equal(a.metrics().communication.outbox_messages, 2);
  await sim.run(3 * 60_000);
  assert.equal(a.metrics().communication.outbox_messages, 1);
});

for (const absence of ["the sender restarts", "two hours pass"]) {
  const options = { ...once, maxVirtualMs: 3 * 3_600_000 };
  extendedScenario(
    `a guaranteed broadcast remembers who has left when ${absence}`,
    options,
    async (sim) => {
      const handled: string[] = [];
      const start = simulatedNode({ plugins });
      const a = await sim.node("a", start);
      const stopped = await sim.node("stopped", async (...args: Parameters<typeof start>) => {
        const node = await start(...args);
        node.handle("custom.revoke", () => void handled.push(node.id));
        return node;
      });
      const leaver = await sim.node("leaver", start);
      await sim.run(10_000);
      await leaver.value.cluster.leave();
      await sim.stop("stopped");
      await sim.run(5000);
      if (absence === "two hours pass") await sim.run(2 * 3_600_000);
      else {
        await sim.stop("a");
        await a.start();
      }
      assert.deepEqual(await broadcast(a.value), { sent: 1, failed: [] });
      await stopped.start();
      await sim.until(() => handled.length === 1);
    },
  );
}

scenario(
  "a guaranteed broadcast waits for a worker that only the sender's disk remembers",
  { ...once, maxVirtualMs: 4 * 3_600_000 },
  async (sim) => {
    const withoutGossip = { static: plugins.static, delivery: { maxAge: "90m" } };
    const a = await sim.node("a", simulatedNode({ plugins: withoutGossip }));
    const start = simulatedNode({ plugins: withoutGossip, node: { type: "rhizomorph" } });
    let runs = 0;
    const worker = await sim.node("worker", async (...args: Parameters<typeof start>) => {
      const node = await start(...args);
      node.handle("custom.revoke", () => void runs++);
      return node;
    });
    await sim.node("lost", start);
    await sim.until(() => a.value.get(peers).links().length === 2);
    await broadcast(a.value);
    await sim.until(() => runs === 1);
    await sim.stop("worker");
    await sim.stop("lost");
    await sim.run(70 * 60_000);
    await sim.stop("a");
    await a.start();
    assert.deepEqual(await broadcast(a.value), { sent: 2, failed: [] });
    await worker.start();
    await sim.until(() => runs === 2);

    await sim.run(85 * 60_000);
    assert.deepEqual(await broadcast(a.value), { sent: 1, failed: [] });
  },
);
