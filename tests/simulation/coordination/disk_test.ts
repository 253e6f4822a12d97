// What a node's member of the coordination group makes of a disk that has lost something.
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { store } from "../../../core/contracts/store.ts";
import { extendedScenario, scenario } from "../harness.ts";

/** Three that decide, and how many of them may be lost. */
async function three(sim: Simulation) {
  const names = ["a", "b", "c"];
  const seeds = names.map((it) => `${it}:7000`);
  const nodes: SimNode<Node>[] = [];
  for (const name of names) {
    const plugins = { static: { seeds }, file: {}, raft: { bootstrap: name === "a" } };
    nodes.push(await sim.node(name, simulatedNode({ plugins })));
  }
  const spare = async () => {
    const status = await nodes[0]!.value.get(coordination).status({ timeout: "60s" });
    return status.voters.length === 3 ? status.spare : 0;
  };
  while (await spare() < 1) await sim.run(500);
  return [nodes, spare] as const;
}

scenario(
  "a member whose stored state is damaged says which file, for as long as it is",
  { seeds: 1 },
  async (sim) => {
    const plugins = { file: {}, raft: { bootstrap: true } };
    const node = await sim.node("a", simulatedNode({ plugins }));
    const values = node.value.store("values", z.string());
    const large = "x".repeat(1_000_000);
    for (let i = 0; i < 10; i++) await values.set(`${i % 2}`, large, { timeout: "60s" });
    await sim.run(5000);
    const file = (await node.value.get(store).list()).find((it) => it.endsWith(".snapshot"))!;
    const whole = node.disk.peek(file)!;
    await node.value.get(store).write(file, whole.with(1000, 0));
    node.crash();
    await node.start();
    for (let look = 0; look < 3; look++) {
      await sim.run(20_000);
      const reasons = JSON.stringify(node.value.health());
      assert.match(reasons, new RegExp(`${file} is corrupted at byte`));
    }
    await assert.rejects(recover(node), { message: /is corrupted/ });
    await node.value.get(store).write(file, whole);
    const again = node.value.store("values", z.string());
    assert.equal(await again.get("1", { timeout: "120s" }), large);
  },
);

extendedScenario(
  "a group goes on while the disk of one member is full or fails, and has it back afterwards",
  { seeds: 1, maxVirtualMs: 900_000 },
  async (sim) => {
    const [nodes, spare] = await three(sim);
    const large = "x".repeat(500_000);
    let written = 0;
    for (const trouble of ["full", "failing"] as const) {
      for (const node of nodes) {
        node.disk[trouble] = true;
        // More than a segment has room for.
        for (let i = 0; i < 10; i++) {
          const values = sim.random.pick(nodes).value.store("values", z.string());
          await values.set("x", `${++written} ${large}`, { timeout: "60s" });
        }
        node.disk[trouble] = false;
        while (await spare() < 1) await sim.run(500);
      }
    }
    for (const node of nodes) {
      const values = node.value.store("values", z.string());
      assert.equal(await values.get("x", { timeout: "60s" }), `${written} ${large}`);
    }
  },
);

scenario(
  "a member whose files were removed joins its group anew, and has all that was agreed",
  { seeds: 1, maxVirtualMs: 900_000 },
  async (sim) => {
    const [nodes, spare] = await three(sim);
    const [first, , last] = nodes;
    await first!.value.store("values", z.string()).set("x", "kept", { timeout: "60s" });
    const files = last!.value.get(store);
    for (const name of await files.list()) {
      if (name.startsWith("raft-")) await files.remove(name);
    }
    last!.crash();
    await last!.start();
    await sim.run(5000);
    while (await spare() < 1) await sim.run(500);
    nodes[1]!.crash();
    const values = last!.value.store("values", z.string());
    assert.equal(await values.get("x", { timeout: "60s" }), "kept");
  },
);

/** Has a node go on alone. */
async function recover({ value }: SimNode<Node>) {
  const path = "/api/v1/coordination/state";
  const request = new Request(`http://node${path}/recover`, { method: "POST" });
  let routes: AdminRoutes | undefined;
  await using _found = value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === path) routes = it;
  });
  return await routes!.fetch(request, undefined as never);
}

scenario(
  "a node that has nothing of what was agreed is not recovered from, since all would give way to it",
  { seeds: 1 },
  async (sim) => {
    const node = await sim.node("new", simulatedNode({ plugins: { file: {}, raft: {} } }));
    await assert.rejects(recover(node), { message: /has no Raft state/ });
  },
);

scenario(
  "a recovery that the disk has no room for fails, and does not happen later",
  { seeds: 1 },
  async (sim) => {
    const plugins = { file: {}, raft: { bootstrap: true } };
    const node = await sim.node("a", simulatedNode({ plugins }));
    const epoch = async () => (await node.value.get(coordination).status()).history?.epoch;
    assert.equal(await epoch(), 0);
    node.disk.full = true;
    await assert.rejects(recover(node));
    node.disk.full = false;
    await sim.run(10_000);
    assert.equal(await epoch(), 0);
    await recover(node);
    assert.equal(await epoch(), 1);
  },
);

scenario(
  "a write whose answer was lost is not made again after a recovery",
  { seeds: 1 },
  async (sim) => {
    const a = await sim.node(
      "a",
      simulatedNode({ plugins: { file: {}, raft: { bootstrap: true } } }),
    );
    const plugins = { static: { seeds: ["a:7000"] }, raft: {} };
    const b = await sim.node("b", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
    const [here, there] = [a, b].map((it) => it.value.store("numbers", z.int()));
    await there.set("x", 0);
    sim.partitionOneWay(["a"], ["b"]);
    const unanswered = there.set("x", 1).catch((error) => error.code);
    await sim.run(100);
    assert.equal(await here.update("x", (it) => it! + 1).then(() => here.get("x")), 2);
    await recover(a);
    await sim.run(2000);
    sim.heal();
    assert.deepEqual([await unanswered, await here.get("x")], ["lease_lost", 2]);
  },
);
