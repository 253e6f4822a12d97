// Presence on whole nodes: a full node, a worker and a client.
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node, NodeType } from "../../../mod.ts";
import { spores } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { restartPlugins } from "../../harness/reload.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, maxVirtualMs: 900_000 };
const room = ({ value }: SimNode<Node>) => value.presence("room", z.string());
const heldBy = ({ value }: SimNode<Node>) => value.get(spores).table.tier("latent");

function join(sim: Simulation, id: string, type: NodeType) {
  const plugins = {
    static: { seeds: ["a:7000"] },
    policy: { allow: [{ nodes: ["c"], send: ["spore"] }] },
    spores: { ttl: "60s", maxRecords: 20 },
  };
  return sim.node(id, simulatedNode({ node: { type }, plugins }));
}

/** Each node tracks its own name. */
async function trio(sim: Simulation) {
  const nodes = [
    await join(sim, "a", "sclerotia"),
    await join(sim, "b", "rhizomorph"),
    await join(sim, "c", "hyphae"),
  ];
  for (const node of nodes) await room(node).track(node.name, "");
  await sim.run(2000);
  await assertShown(nodes, "a,b,c");
  return nodes;
}

async function assertShown(nodes: SimNode<Node>[], keys: string) {
  for (const node of nodes) {
    const shown = (await room(node).list()).map((it) => it.key).sort().join();
    assert.equal(`${node.name}: ${shown}`, `${node.name}: ${keys}`);
  }
}

scenario("entries end in a partition of any length, and return after it", once, async (sim) => {
  const [a, b, c] = await trio(sim);
  for (const ms of [40_000, 120_000]) {
    const gone = await room(b).track("gone", "");
    await sim.run(1000);
    {
      using _cut = sim.partition(["a", "c"], ["b"]);
      await sim.run(ms);
      gone[Symbol.dispose]();
      await assertShown([a, c], "a,c");
      await assertShown([b], "b");
    }
    await sim.run(40_000);
    await assertShown([a, b, c], "a,b,c");
  }
});

for (const name of ["b", "c"]) {
  scenario(`the entries of ${name} end with a restart, a stop and a crash`, once, async (sim) => {
    const nodes = await trio(sim);
    const node = nodes.find((it) => it.name === name)!;
    const others = nodes.filter((it) => it !== node);
    const rest = others.map((it) => it.name).join();
    const startAgain = async () => {
      await node.start();
      await room(node).track("new", "");
      await sim.run(3000);
      await assertShown(nodes, `${rest},new`);
    };
    for (let at = 0; at < 40; at++) await room(node).track("old", "");
    await sim.run(1000);
    node.crash({ connections: "reset" });
    await startAgain();
    assert.ok(heldBy(nodes[0]).values().every(({ spore }) => spore.body.length > 0));
    await sim.stop(name);
    await sim.run(500);
    await assertShown(others, rest);
    await startAgain();
    node.crash({ connections: "reset" });
    await sim.run(30_000);
    await assertShown(others, rest);
  });
}

scenario("a slow watch gets the net change, and visitors leave nothing", once, async (sim) => {
  const [a, b] = await trio(sim);
  const first = await room(b).track("ada", "tab 1");
  const second = await room(b).track("ada", "tab 2");
  await b.value.presence("room", z.int()).track("of another schema", 1);
  await b.value.presence("hall", z.string()).track("of another topic", "");
  await sim.run(500);
  const watch = room(a).watch();
  assert.equal((await watch.next()).value!.joined.length, 5);
  const { size } = heldBy(a);
  b.clock.step(7_200_000);
  for (let at = 0; at < 200; at++) {
    using _visitor = await room(b).track(`${at}`, "");
    await sim.run(20);
  }
  await first.update("typing");
  second[Symbol.dispose]();
  await second.update("too late");
  await sim.run(500);
  assert.deepEqual((await watch.next()).value, {
    joined: [],
    updated: [{ id: first.id, key: "ada", value: "typing", node: "b" }],
    left: [{ id: second.id, key: "ada", value: "tab 2", node: "b" }],
  });
  assert.equal(heldBy(a).size, size);
  const last = watch.next();
  await sim.stop("a");
  assert.ok((await last).done);
});

scenario("presence refuses what it cannot publish, and blocks no store", once, async (sim) => {
  const [a] = await trio(sim);
  const guest = await join(sim, "guest", "hyphae");
  await assertShown([guest], "a,b,c");
  await assert.rejects(room(guest).track("x", ""), { code: "permission_denied" });
  await assert.rejects(room(a).track("x", "x".repeat(3000)), { code: "too_large" });
  await assert.rejects(room(a).track("x", 1 as never), { code: "invalid_argument" });
  for (let at = 1; at < 160; at++) await room(a).track("x", "");
  await assert.rejects(room(a).track("x", ""), { code: "overloaded" });
  const store = (name: string) => a.value.store(name, z.string(), { tier: "latent" });
  await store("flags").set("x", "on");
  await assert.rejects(store("mycnet.presence").delete("b/0"), { code: "permission_denied" });
});

scenario("presence goes on after a reload that replaces the table", once, async (sim) => {
  const nodes = await trio(sim);
  const [, b] = nodes;
  const gone = await room(b).track("gone", "");
  await sim.run(20_000);
  const table = heldBy(b);
  await restartPlugins(b.value);
  assert.ok(heldBy(b) !== table);
  gone[Symbol.dispose]();
  await room(b).track("new", "");
  for (const ms of [2000, 40_000]) {
    await sim.run(ms);
    await assertShown(nodes, "a,b,c,new");
  }
});
