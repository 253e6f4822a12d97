// What a cluster says of nodes that are gone, of a copy of a running node, and of its own stalls.
import assert from "node:assert/strict";
import { z } from "zod";
import { admin } from "../../../core/contracts/admin.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { defineService, type Node, type NodeOptions } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const options = { seeds: 3, runs: 1, stopNodes: false } as const;
const place = defineService("place", {
  version: 1,
  methods: { name: { input: z.void(), output: z.string(), idempotent: true } },
});

/** Starts a node on the machine `name`, with the machine `full` as its seed. */
function start(sim: Simulation, name: string, node: NodeOptions["node"] = {}, plugins = {}) {
  const begin = simulatedNode({
    node: { type: name === "full" ? "sclerotia" : "rhizomorph", ...node },
    plugins: {
      static: { seeds: [`${sim.network.machine("full").ip}:7000`] },
      swim: { insecure: true },
      raft: false,
      ...plugins,
    },
  });
  return sim.node(name, async (host, context) => {
    const node = await begin(host, context);
    if (node.id === "full") node.serve(place, { name: () => name });
    return node;
  });
}

/** Starts three nodes, and then a second process with the id of the first. */
async function withCopy(sim: Simulation) {
  const [live, ...workers] = [
    await start(sim, "full"),
    await start(sim, "w1"),
    await start(sim, "w2"),
  ];
  await sim.run(90_000); // A process that has just joined would not yield.
  const join = [`${sim.network.machine("w1").ip}:7946`];
  const copy = await start(sim, "copy", { id: "full", type: "sclerotia" }, {
    static: { seeds: [] },
    swim: { insecure: true, join },
  });
  await sim.until(() => live.value.health().status === "unhealthy", 120_000);
  return { live, workers, copy };
}

const endings = {
  stops: (copy: SimNode<Node>) => copy.stop(),
  crashes: (copy: SimNode<Node>) => copy.crash({ connections: "silent" }),
};
for (const [ending, end] of Object.entries(endings)) {
  scenario(`a node reclaims its id after a copy of it ${ending}`, options, async (sim) => {
    const { live, workers, copy } = await withCopy(sim);
    await end(copy);
    await sim.run(45_000);
    for (const { value } of [live, ...workers]) assert.deepEqual(value.health().reasons, []);
    for (const { value } of workers) {
      const { state, address } = value.membership!.members().find((it) => it.id === "full")!;
      assert.deepEqual([state, address], ["alive", `${sim.network.machine("full").ip}:7946`]);
      assert.equal(await value.client(place).name(), "full");
      assert.equal(value.get(peers).link("full")?.peer.generation, live.value.self.generation);
    }
  });
}

extendedScenario(
  "a node does not reclaim its id from a process that runs",
  options,
  async (sim) => {
    const { live } = await withCopy(sim);
    const { generation } = live.value.self;
    await sim.run(300_000);
    assert.equal(live.value.self.generation, generation);
    assert.equal(live.value.health().status, "unhealthy");
  },
);

scenario("later nodes do not show a worker that has left as joining", options, async (sim) => {
  await start(sim, "full");
  const [stopped, drained] = [await start(sim, "stopped"), await start(sim, "drained")];
  await sim.run(10_000);
  await stopped.stop();
  await drained.value.drain();
  await sim.run(40_000);
  const worker = await start(sim, "worker");
  const client = await start(sim, "client", { type: "hyphae" });
  await sim.run(10_000);
  const stateOf = ({ value }: SimNode<Node>, id: string) =>
    value.members().find((it) => it.id === id)?.state ?? "left";
  assert.deepEqual(
    [stateOf(worker, "stopped"), stateOf(worker, "drained"), stateOf(client, "stopped")],
    ["left", "left", "left"],
  );
});

scenario("the statistics say for a minute that the event loop stalled", options, async (sim) => {
  const token = "a-token-for-this-test";
  const node = await start(sim, "full", {}, { admin: { listen: false, token } });
  await start(sim, "w1");
  const stalls = async () => {
    const headers = { authorization: `Bearer ${token}` };
    const request = new Request("http://127.0.0.1/api/v1/network/stats", { headers });
    return (await (await node.value.get(admin).fetch(request)).json()).eventLoop;
  };
  await sim.run(30_000);
  assert.deepEqual(await stalls(), { stalledMs: 0, longestMs: 0 });
  for (const ms of [6000, 2000, 2000]) {
    node.pause(ms);
    await sim.run(ms + 1000);
  }
  const { stalledMs, longestMs } = await stalls();
  assert.ok(stalledMs > 8000 && stalledMs <= 10_000, `${stalledMs}`);
  assert.ok(longestMs > 4500 && longestMs <= 6000, `${longestMs}`);
  await sim.run(61_000);
  assert.deepEqual(await stalls(), { stalledMs: 0, longestMs: 0 });
});
