/** What operators do to a cluster that hosts sessions. */
import assert from "node:assert/strict";
import { z } from "zod";
import { maintenance } from "../../../core/contracts/node.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LogWorld } from "../shards/fixture.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;

extendedScenario("a node that shards depend on leaves only by force", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { voters: "v" });
  const operator = world.nodes.v.value.get(maintenance);
  await operator.leave("z", false);
  await world.nodes.z.value.closed;
  await sim.stop("z");
  await world.assertIntact();
  await assert.rejects(operator.leave("y", false), {
    code: "unavailable",
    message: /"y" cannot leave.*"numbers".*minCopies/,
  });
  await world.nodes.y.value.drain();
  assert.match((await operator.report("y")).stopBlocker, /4 shards of "numbers"/);
  await world.add("w");
  await sim.run(3000);
  assert.equal((await operator.report("y")).stopBlocker, undefined);
});

scenario("a node that leaves waits until its only copies have moved", once, async (sim) => {
  const world = await LogWorld.start(sim, "xy", { voters: "v", config: { copies: 1 } });
  await world.appendToAll();
  const [name] = world.primaries(0);
  world.nodes[name === "x" ? "y" : "x"].disk.delayMs = 900;
  await world.nodes[name].value.cluster.leave();
  await sim.stop(name);
  await world.assertIntact();
});

scenario("accepting a loss keeps a checkpoint whose journal is gone", once, async (sim) => {
  const world = await LogWorld.start(sim, "x", { voters: "v" });
  await world.appendToAll();
  await sim.stop("x");
  const checkpoints = world.stored.get("x")!;
  await world.wipe("x");
  world.stored.set("x", checkpoints);
  await sim.restart("x");
  await sim.run(5000);
  assert.deepEqual(world.primaries(0), []);
  await world.nodes.v.value.get(replicationLog).acceptLoss("numbers");
  await world.assertIntact();
});

scenario("a new state version without a migration is refused at once", once, async (sim) => {
  const world = await LogWorld.start(sim, "x");
  const methods = { get: { input: z.void(), output: z.int() } };
  const cart = defineSession("cart", { version: 1, stateVersion: 2, state: z.int(), methods });
  assert.throws(() => world.nodes.x.value.host(cart, { create: () => 0, get: () => 0 }), {
    code: "invalid_argument",
    message: /"migrate" is missing/,
  });
});

scenario("the folder of one stopped host restores all shards", once, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { voters: "v" });
  await world.appendToAll();
  const restore = await world.backUp("v");
  await sim.stop("z");
  for (const name of "xy") sim.crash(name);
  await restore();
  await sim.restart("z");
  await sim.run(5000);
  assert.equal((await world.nodes.v.value.get(replicationLog).acceptLoss("numbers")).length, 4);
  await world.assertIntact();
});
