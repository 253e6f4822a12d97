// Settings that a reload changes without restarting any plugin.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 } as const;
const counter = defineSession("counter", {
  version: 1,
  shards: 4,
  durability: "memory",
  state: z.int(),
  methods: { add: { input: z.int(), output: z.int() } },
});

async function start(sim, raft = {}) {
  const nodes = [];
  for (const name of "abc") {
    const plugins = {
      file: {},
      raft: { bootstrap: name === "a", ...raft },
      static: { seeds: ["a:7000"] },
    };
    const { value } = await sim.node(
      name,
      simulatedNode({ node: { datacenter: "east" }, plugins }),
    );
    value.host(counter, { create: () => 0, add: (step, context) => context.state += step });
    nodes.push(value);
  }
  await sim.run(10_000);
  return nodes;
}

/** Reloads nodes at once under load. No plugin may restart, and no call may fail or be lost. */
async function reload(sim, nodes, config): Promise<void> {
  const load = nodes.map(async (node) => {
    for (let count = 1; count <= 150; count++) {
      assert.equal(await node.session(counter, node.id).add(1), count);
      await node.store("counts", z.int()).set(node.id, count);
      await sim.run(100);
    }
  });
  await sim.run(1000);
  const reports = await Promise.all(nodes.map((it) => it.reconfigure(config)));
  await Promise.all(load);
  assert.deepEqual(reports.flatMap((it) => it.stopped), []);
}

const linkOf = (node, id) => node.get(peers).link(id);

extendedScenario("a profile of other node types leaves the links alone", once, async (sim) => {
  const nodes = await start(sim);
  const before = linkOf(nodes[0], "b");
  await reload(sim, nodes, { profiles: { "sclerotia-hyphae": { compression: "low" } } });
  assert.ok(linkOf(nodes[0], "b") === before);
});

extendedScenario("a changed profile reopens the links that it concerns", once, async (sim) => {
  const nodes = await start(sim);
  await reload(sim, nodes, { profiles: { "sclerotia-sclerotia": { compression: "high" } } });
  for (const id of "abc") {
    assert.equal(linkOf(nodes[0], id).info.profile.wanted.compression, "high", id);
  }
});

extendedScenario("peers see a changed datacenter, and use the WAN profile", once, async (sim) => {
  const [a, b] = await start(sim);
  await reload(sim, [b], { node: { datacenter: "west" } });
  assert.equal(a.members().find((it) => it.id === "b").datacenter, "west");
  assert.equal(linkOf(a, "b").info.profile.wanted.name, "wan");
});

scenario("peers see a changed machine", once, async (sim) => {
  const [a, b] = await start(sim);
  await b.reconfigure({ node: { datacenter: "east", machine: "box-7" } });
  await sim.run(5000);
  assert.equal(a.get(peers).get("b").machine, "box-7");
});

extendedScenario("the Raft group follows a changed number of voters", once, async (sim) => {
  const nodes = await start(sim, { voters: 1 });
  await reload(sim, nodes, { plugins: { raft: { voters: 3 } } });
  assert.equal((await nodes[0].get(coordination).status()).voters.length, 3);
});

scenario("a host of shards registers its changed rack", once, async (sim) => {
  const [a, b] = await start(sim);
  await b.reconfigure({ node: { rack: "rack-7" } });
  await sim.run(5000);
  const { entries } = await a.get(coordination).read(shardsTable);
  assert.ok(entries.some((it) => new TextDecoder().decode(it.value).includes("rack-7")));
});
