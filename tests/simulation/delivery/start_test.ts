// What a program sends to all nodes, or stores in the cluster, as its first statement.
import assert from "node:assert/strict";
import { type Node, type NodeOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false, maxVirtualMs: 4 * 3_600_000 } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const seeds = { static: { seeds: ["a:7000"] } };
const gossip = { ...seeds, swim: { insecure: true } };
const empty = new Uint8Array();
const slowLink = { delay: { kind: "constant", ms: 20 } } as const;

type NodeType = "sclerotia" | "rhizomorph" | "hyphae";

/** Returns the start function of a node that runs `program` at each start. */
function running(type: NodeType, plugins: NodeOptions["plugins"], program: (node: Node) => void) {
  const start = simulatedNode({ node: { type }, plugins });
  return async (...args: Parameters<typeof start>) => {
    const node = await start(...args);
    program(node);
    return node;
  };
}

/** Starts the full node "a" and the worker "b", which record what they get. */
async function receivers(sim: Simulation, plugins: NodeOptions["plugins"]) {
  const got: Record<string, number[]> = { a: [], b: [] };
  const program = (node: Node): void => {
    node.handle("custom.note", (body) => void got[node.id].push(body[0]));
    node.handle("custom.ask", () => empty);
    node.membership?.onEvent("note", ({ payload }) => got[node.id].push(payload[0]));
    node.membership?.onQuery("ask", () => empty);
  };
  const a = await sim.node("a", running("sclerotia", plugins, program));
  const b = await sim.node("b", running("rhizomorph", plugins, program));
  await sim.run(10_000);
  sim.link("a", "sender", slowLink);
  return { a, b, got };
}

for (const type of ["sclerotia", "rhizomorph"] as const) {
  scenario(`the first broadcasts and scatter of a new ${type} reach all`, once, async (sim) => {
    const { got } = await receivers(sim, gossip);
    const { value: sender } = await sim.node("sender", running(type, gossip, () => {}));
    const replies = Array.fromAsync(sender.scatter("custom.ask", empty), (it) => it.ok && it.node);
    const levels = ["best-effort", "high", "guaranteed"] as const;
    for (const [index, reliability] of levels.entries()) {
      void sender.broadcast("custom.note", Uint8Array.of(index), { reliability });
    }
    assert.deepEqual((await replies).sort(), ["a", "b"]);
    await sim.run(5000);
    assert.deepEqual([got.a.sort(), got.b.sort()], [[0, 1, 2], [0, 1, 2]]);
  });
}

scenario("broadcasts keep their order while their sender joins", once, async (sim) => {
  const { got } = await receivers(sim, gossip);
  const { value: sender } = await sim.node("sender", running("rhizomorph", gossip, () => {}));
  const values = Array.from({ length: 100 }, (_, index) => index);
  for (const value of values) {
    void sender.broadcast("custom.note", Uint8Array.of(value), guaranteed);
    await sim.run(10);
  }
  await sim.run(5000);
  assert.deepEqual(got, { a: values, b: values });
});

scenario("a guaranteed broadcast fails on a worker that has reached nobody", once, async (sim) => {
  const { value: worker } = await sim.node("worker", running("rhizomorph", gossip, () => {}));
  await assert.rejects(worker.broadcast("custom.note", empty, guaranteed), { code: "unavailable" });
});

for (const first of ["a", "b"]) {
  scenario(
    `a first broadcast waits for a stopped worker if ${first} stopped first`,
    once,
    async (sim) => {
      const { a, b, got } = await receivers(sim, gossip);
      for (const name of first === "a" ? ["a", "b"] : ["b", "a"]) await sim.stop(name);
      await sim.run(2 * 3_600_000);
      await a.start();
      const result = await a.value.broadcast("custom.note", Uint8Array.of(1), guaranteed);
      assert.deepEqual(result, { sent: 1, failed: [] });
      await b.start();
      await sim.until(() => got.b.length === 1);
    },
  );
}

extendedScenario(
  "a restarted worker's first broadcast waits for stopped nodes",
  once,
  async (sim) => {
    const { got } = await receivers(sim, gossip);
    const sender = await sim.node("sender", running("rhizomorph", gossip, () => {}));
    await sim.node("full", running("sclerotia", gossip, () => {}));
    await sim.run(10_000);
    for (const name of ["b", "full", "sender"]) await sim.stop(name);
    await sim.run(3_600_000);
    await sender.start();
    const result = await sender.value.broadcast("custom.note", Uint8Array.of(1), guaranteed);
    assert.deepEqual(result, { sent: 3, failed: [] });
    await sim.restart("b");
    await sim.until(() => got.b.length === 1);
  },
);

scenario(
  "a new member's first event and query reach all",
  once,
  async (sim) => {
    const { a, got } = await receivers(sim, gossip);
    a.value.membership!.event("note", Uint8Array.of(1));
    await Array.fromAsync(a.value.membership!.query("ask", empty));
    const own: number[] = [];
    const { value: sender } = await sim.node("sender", running("rhizomorph", gossip, () => {}));
    sender.membership!.onEvent("note", ({ payload }) => own.push(payload[0]));
    // It equals the first event of the cluster, which is what a Lamport clock of 1 would send again.
    sender.membership!.event("note", Uint8Array.of(1));
    const replies = await Array.fromAsync(sender.membership!.query("ask", empty), (it) => it.from);
    assert.deepEqual(replies.sort(), ["a", "b"]);
    await sim.run(60_000);
    assert.deepEqual({ ...got, own }, { a: [1, 1], b: [1, 1], own: [1] });
  },
);

scenario("a new member that another contacts first handles no old event", once, async (sim) => {
  const { a } = await receivers(sim, gossip);
  a.value.membership!.event("note", Uint8Array.of(1));
  await sim.run(10_000);
  const { value: late } = await sim.node("late", simulatedNode({ plugins: { swim: gossip.swim } }));
  const own: number[] = [];
  late.membership!.onEvent("note", ({ payload }) => own.push(payload[0]));
  await a.value.membership!.join([late.membership!.member("late")!.address]);
  a.value.membership!.event("note", Uint8Array.of(2));
  await sim.run(60_000);
  assert.deepEqual(own, [2]);
});

scenario("a program that sends an event and stops at once is heard", once, async (sim) => {
  const { got } = await receivers(sim, gossip);
  const announce = (node: Node) => node.membership!.event("note", Uint8Array.of(1));
  await sim.node("sender", running("rhizomorph", gossip, announce));
  await sim.stop("sender");
  await sim.run(5000);
  assert.deepEqual(got, { a: [1], b: [1] });
});

for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
  scenario(
    `a first ${reliability} send does not overtake the broadcast before it`,
    once,
    async (sim) => {
      const { got } = await receivers(sim, gossip);
      const { value: sender } = await sim.node("sender", running("rhizomorph", gossip, () => {}));
      await Promise.all([
        sender.broadcast("custom.note", Uint8Array.of(1), { reliability }),
        sender.send("a", "custom.note", Uint8Array.of(2), { reliability }),
      ]);
      await sim.run(5000);
      assert.deepEqual(got.a, [1, 2]);
    },
  );
}
