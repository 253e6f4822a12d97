// A rolling restart stops a node only if the cluster can do without it.
import assert from "node:assert/strict";
import { z } from "zod";
import { nodeRemoval } from "../../../core/mod.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const counter = defineSession("counter", {
  version: 1,
  shards: 4,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int() } },
});

/** Starts supervised nodes. "a" to "e" are full nodes, and the others are workers. */
async function start(sim: Simulation, names: string, hosts: string, config = {}, datacenters = {}) {
  const nodes: Record<string, SimNode<Node>> = {};
  const warnings: string[] = [];
  const stopped: string[] = [];
  const restart = (options = {}) =>
    nodes.a.value.cluster.rollingRestart({
      delay: "1s",
      timeout: "20s",
      onWarning: (it) => void warnings.push(it),
      ...options,
    });
  const cluster = { nodes, hosts, warnings, stopped, restart };
  const seeds = [...names].map((it) => `${it}:7000`);
  const plugins = {
    "static": { seeds },
    "raft": true,
    "file": {},
    "replication-log": config,
    "replication": { tracking: "comparison" },
  };
  for (const name of names) {
    const type = name <= "e" ? "sclerotia" : "rhizomorph";
    nodes[name] = await sim.node(name, async (host, context) => {
      const node = await simulatedNode({
        node: { type, supervised: true, datacenter: datacenters[name] },
        plugins,
      })(
        host,
        context,
      );
      if (cluster.hosts.includes(name)) {
        node.host(counter, { create: () => ({ count: 0 }), add: (_, { state }) => ++state.count });
      }
      void node.closed.then(async () => {
        if (!node.restarting) return;
        stopped.push(name);
        await sim.restart(name);
      });
      return node;
    });
  }
  await sim.run(12_000);
  return cluster;
}

for (
  const [what, names, hosts, message] of [
    ["voter", "abc", "", /"b" to keep its Raft vote .*"c"/],
    ["host", "axyz", "xyz", /"x" to get a spare copy of 4 shards of "counter"/],
  ] as const
) {
  extendedScenario(`it waits for a dead ${what}, unless it is forced`, once, async (sim) => {
    const { nodes, restart, stopped, warnings } = await start(sim, names, hosts);
    const dead = nodes[names.at(-1)!];
    const only = [names[1]];
    dead.crash();
    await sim.run(40_000);
    await assert.rejects(restart({ only }), { code: "timeout", message, remedy: /--force/ });
    assert.deepEqual(stopped, []);

    await restart({ only, force: true });
    assert.equal(warnings.length, 1);
    const waiting = restart({ only });
    await sim.run(5000);
    assert.equal(stopped.length, 1);
    await dead.start();
    assert.deepEqual((await waiting).restarted, only);
  });
}

scenario("a voter need not wait if a learner can take its vote", once, async (sim) => {
  const { nodes, restart } = await start(sim, "abcd", "");
  nodes.c.crash();
  await sim.run(30_000);
  assert.deepEqual((await restart({ only: ["b", "d"] })).restarted.toSorted(), ["b", "d"]);
});

extendedScenario("health waits until a stopped host's copies are rebuilt", once, async (sim) => {
  const { nodes } = await start(sim, "awxyz", "wxyz");
  const isWaiting = () => [..."wxy"].some((it) => nodes[it].value.health().waitingFor);
  await nodes.z.stop();
  await sim.run(5000);
  assert.ok(isWaiting());
  await sim.until(() => !isWaiting(), 30_000);
});

for (const [hosts, copies] of [["x", 3], ["xy", 3], ["xyz", 1], ["xyz", 2]] as const) {
  scenario(`it warns with ${hosts.length} hosts and copies: ${copies}`, once, async (sim) => {
    const { restart, warnings } = await start(sim, `a${hosts}`, hosts, { copies });
    await restart({ only: [...hosts] });
    assert.match(warnings[0], /"x" .* of "counter"/);
  });
}

scenario("it does not wait for a node that has left", once, async (sim) => {
  const { nodes, restart } = await start(sim, "abc", "abc");
  await nodes.c.value.cluster.leave();
  await sim.run(30_000);
  assert.deepEqual((await restart({ only: ["b"] })).restarted, ["b"]);
});

scenario("it does not wait for the copies of a type that it retires", once, async (sim) => {
  const cluster = await start(sim, "axyz", "xyz");
  cluster.hosts = "";
  await cluster.restart({ type: "rhizomorph", retired: ["counter"] });
  assert.deepEqual(cluster.stopped, [..."xyz"]);
});

scenario("nodes that hold nothing restart first", once, async (sim) => {
  const { nodes, restart } = await start(sim, "abcx", "abc");
  await nodes.c.value.drain();
  await sim.run(2000);
  assert.deepEqual((await restart({ only: [..."bcx"] })).restarted, [..."xcb"]);
});

extendedScenario("it does not wait for a voter and host that was removed", once, async (sim) => {
  const { nodes, restart } = await start(sim, "abc", "abc");
  nodes.a.value.hostRegion("orders", { bytes: 4096 }, () => {});
  await sim.run(2000);
  nodes.c.crash();
  await sim.run(40_000);
  await nodes.a.value.get(nodeRemoval).remove("c", { unknown: true });
  assert.deepEqual((await restart({ only: ["b"] })).restarted, ["b"]);
});

extendedScenario("it waits for a datacenter that minDatacenters needs", once, async (sim) => {
  const datacenters = { v: "west", w: "west", x: "north", y: "east", z: "east" };
  const { nodes, restart } = await start(
    sim,
    "avwxyz",
    "vwxyz",
    { minDatacenters: 2 },
    datacenters,
  );
  for (const name of "yz") nodes[name].crash();
  await sim.run(60_000);
  await assert.rejects(restart({ only: ["x"] }), /to get a spare copy/);
});

extendedScenario("it waits for two hosts that have died together", once, async (sim) => {
  const { nodes, restart } = await start(sim, "awxyz", "wxyz");
  for (const name of "yz") nodes[name].crash();
  await sim.run(60_000);
  await assert.rejects(restart({ only: ["x"] }), /to get a spare copy/);
});

extendedScenario("it waits for the other host of a second datacenter", once, async (sim) => {
  const datacenters = { w: "west", x: "west", y: "east", z: "east" };
  const config = { copies: 4, minDatacenters: 2 };
  const { nodes, restart } = await start(sim, "awxyz", "wxyz", config, datacenters);
  nodes.z.crash();
  await sim.run(60_000);
  await assert.rejects(restart({ only: ["y"] }), /to get a spare copy/);
});
