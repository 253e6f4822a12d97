// What a region with default options survives.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const tickets = defineService("tickets", {
  version: 1,
  methods: { next: { input: z.int(), output: z.number() } },
});
const plugins = {
  "static": { seeds: ["a:7000"] },
  "file": {},
  "raft": {},
  "policy": { allow: [{ types: ["rhizomorph"], hold: ["*"], serve: ["*"] }] },
  "replication": { tracking: "comparison" },
  "memory-exchange": { maxConnectionsPerNode: 1, compression: "never" },
};

/** Serves a counter. A call first works for as many ms as its input says. */
function hostTickets(sim: Simulation, node: Node): void {
  node.hostRegion("tickets", { bytes: 4096 }, (region) => {
    const sold = new Uint32Array(region.bytes.buffer, 0, 1);
    node.serve(tickets, {
      async next(workMs) {
        await sim.run(workMs);
        return await region.update(() => ++sold[0]);
      },
    });
  });
}

/** Starts the full node "a", which hosts nothing. Returns a function that calls the counter. */
async function startFullNode(sim: Simulation, more = {}, node = {}) {
  const options = { node, plugins: { ...plugins, raft: { bootstrap: true }, ...more } };
  const a = await sim.node("a", simulatedNode(options));
  return (workMs = 0) => a.value.client(tickets).next(workMs, { timeout: "30s" });
}

async function startWorkers(
  sim: Simulation,
  names: string,
  ephemeral = false,
  more = {},
): Promise<void> {
  const node = { type: "rhizomorph", ephemeral } as const;
  const start = simulatedNode({ node, plugins: { ...plugins, ...more } });
  for (const name of names) {
    await sim.node(name, async (...args: Parameters<typeof start>) => {
      const node = await start(...args);
      hostTickets(sim, node);
      return node;
    });
  }
  await sim.run(10_000);
}

const reasons = (sim: Simulation) =>
  sim.nodes.filter((it) => it.state === "running").flatMap((it) => it.value.health().reasons)
    .join();

scenario("a region of node.memory outlives a stop of all nodes", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await site.write();
  await Promise.all([..."axy"].map(site.stop));
  for (const name of "axy") await sim.restart(name);
  await sim.run(10_000);
  await site.assertIntact("y");
});

for (const stops of ["axy", "a x y", "x y a", "y x a", "x a y"]) {
  scenario(`a region of ephemeral workers outlives the stops ${stops}`, once, async (sim) => {
    const next = await startFullNode(sim);
    await startWorkers(sim, "xy", true);
    assert.equal(await next(), 1);
    for (const group of stops.split(" ")) await Promise.all([...group].map((it) => sim.stop(it)));
    await sim.restart("a");
    await startWorkers(sim, "vw", true);
    assert.equal(await next(), 2);
    assert.equal(reasons(sim), "");
  });
}

for (const stops of ["axy", "a x y", "x y a"]) {
  scenario(`a region of workers without a store outlives the stops ${stops}`, once, async (sim) => {
    const next = await startFullNode(sim);
    await startWorkers(sim, "xy", false, { file: false });
    assert.equal(await next(), 1);
    for (const group of stops.split(" ")) await Promise.all([...group].map((it) => sim.stop(it)));
    for (const name of "axy") await sim.restart(name);
    await sim.run(10_000);
    assert.equal(await next(), 2);
    assert.equal(reasons(sim), "");
  });
}

for (const ephemeral of [false, true]) {
  const title = `a stopping backup ${ephemeral ? "that is ephemeral" : "without a store"}`;
  scenario(`${title} leaves the primary's file valid`, { ...once, seeds: 3 }, async (sim) => {
    const next = await startFullNode(sim, { replication: false, "memory-exchange": false });
    await startWorkers(sim, "x");
    await startWorkers(sim, "y", ephemeral, ephemeral ? {} : { file: false });
    assert.equal(await next(), 1);
    await Promise.all([sim.stop("x"), sim.stop("y")]);
    await sim.restart("x");
    await startWorkers(sim, "z");
    assert.equal(await next(), 2);
  });
}

scenario("health warns if no holder of a region has a store", once, async (sim) => {
  const next = await startFullNode(sim, { replication: false, "memory-exchange": false });
  await startWorkers(sim, "xy", false, { file: false });
  assert.equal(await next(), 1);
  assert.match(reasons(sim), /would lose region "tickets".*store/);
  sim.crash("x");
  await sim.restart("x");
  assert.equal(await next(), 2, "the other worker has been its backup");
});

scenario("a deploy of ephemeral workers fails no call", once, async (sim) => {
  const next = await startFullNode(sim);
  await startWorkers(sim, "xy", true);
  const sold: number[] = [];
  let isCalling = true;
  const calling = (async () => {
    while (isCalling) sold.push(await next(50));
  })();
  for (const [old, added] of ["xv", "yw"]) {
    await sim.stop(old);
    await startWorkers(sim, added, true);
  }
  isCalling = false;
  await calling;
  assert.deepEqual(sold, sold.map((_, at) => at + 1));
});

scenario("health warns if only ephemeral nodes can hold a region", once, async (sim) => {
  const next = await startFullNode(sim, { replication: false, "memory-exchange": false });
  await startWorkers(sim, "xy", true);
  assert.equal(await next(), 1);
  assert.match(reasons(sim), /would lose region "tickets".*ephemeral/);
});

for (const lost of ["x", "y"]) {
  scenario(`after a crash of ${lost}, commits wait for a new backup`, once, async (sim) => {
    const next = await startFullNode(sim, { replication: { maxRegionBytes: 0 } });
    await startWorkers(sim, "x");
    assert.equal(await next(), 1, "a region that has never had a backup needs none");
    await startWorkers(sim, "y");
    sim.crash(lost);
    await sim.run(10_000);
    let isAnswered = false;
    const answer = next().finally(() => isAnswered = true);
    await sim.run(10_000);
    assert.equal(isAnswered, false);
    assert.match(reasons(sim), /commits wait.*requireBackup: false/);
    await sim.restart(lost);
    assert.equal(await answer, 2);
  });
}

scenario("a backup stays in a stop of all nodes until running calls end", once, async (sim) => {
  const next = await startFullNode(sim, { replication: { maxRegionBytes: 0 } });
  await startWorkers(sim, "xy");
  const answer = next(2000);
  await sim.run(100);
  await Promise.all([..."axy"].map((it) => sim.stop(it)));
  assert.equal(await answer, 1);
});

scenario("a holder that restarts gets its link back from a client", once, async (sim) => {
  const next = await startFullNode(sim, { replication: { maxRegionBytes: 0 } }, {
    maxConnections: 6,
  });
  await startWorkers(sim, "xy");
  const client = {
    node: { type: "hyphae", bindAddress: false },
    plugins: { static: plugins.static },
  };
  for (let count = 0; count < 6; count++) await sim.node(`c${count}`, simulatedNode(client));
  sim.crash("y");
  await sim.run(20_000);
  await sim.restart("y");
  assert.equal(await next(), 1);
});

scenario("a restart warns and a leave is refused if no third node has room", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await site.write();
  await sim.run(1000);
  for (const name of "xy") {
    assert.match((await site.operator.report(name)).withoutRedundancy, /region "orders"/);
  }
  await site.operator.leave("y", false);
  await sim.run(40_000);
  assert.match((await site.operator.report("y")).leaveRefusal, /has no node to move to/);
});

for (const upkeep of [true, false]) {
  const title = `cluster.leave() is refused with the only copy, ${
    upkeep ? "with" : "without"
  } upkeep`;
  scenario(title, once, async (sim) => {
    const alone = {
      ...plugins,
      raft: { bootstrap: true },
      upkeep,
      ...!upkeep && { views: false, failovers: false },
    };
    const { value: node } = await sim.node("a", simulatedNode({ plugins: alone }));
    hostTickets(sim, node);
    const { next } = node.client(tickets);
    assert.equal(await next(0), 1);
    await assert.rejects(node.cluster.leave(), { code: "unavailable", message: /cannot leave/ });
    assert.equal(await next(0), 2);
    await node.cluster.leave("enough", { force: true });
  });
}

scenario("a heap needs the bytes of its module", once, async (sim) => {
  const { nodes } = await Site.start(sim, "x");
  assert.throws(() => nodes.x.value.hostRegion("orders", { bytes: 4096, version: "1" }, () => {}), {
    code: "invalid_argument",
    message: /^module: /,
  });
});
