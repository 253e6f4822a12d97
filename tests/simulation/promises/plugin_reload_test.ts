// A valid change of a user's plugin fails no work, although the plugin is gone while it restarts.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import type { Kind } from "./kinds/adapter.ts";
import { kinds } from "./kinds/all.ts";
import { pluginKinds } from "./kinds/from_plugin.ts";
import { checkEach, lanesOf, sleep } from "./lane.ts";
import plugin, { application } from "./user_plugin.ts";
import { World } from "./world.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };
const withSetup = (setupMs: number) => ({ application: { use: plugin, config: { setupMs } } });

/** A kind of a program, on nodes that also run the plugin. */
function besidePlugin(kind: Kind): Kind {
  return { ...kind, plugins: (names) => ({ ...kind.plugins?.(names), ...withSetup(0) }) };
}

async function restartPlugin(node: Node, setupMs: number): Promise<void> {
  const { started, pending } = await node.reconfigure({ plugins: withSetup(setupMs) });
  assert.deepEqual([started.map(({ id }) => id), pending], [["application"], []]);
}

// A table operation has no handler, so it goes on, and with it the middleware that reports it here.
const withHandlers = kinds.filter((it) => it.name !== "table operation").map(besidePlugin);

scenario("work that arrives while a plugin restarts can get it", options, async (sim) => {
  const lanes = lanesOf(withHandlers);
  const world = await World.start(sim, lanes);
  for (const lane of lanes) lane.behave = (_id, node) => void node.get(application);
  const restarted = restartPlugin(world.server.value, 3000);
  world.submit(lanes, "before");
  await sim.run(100);
  world.submit(lanes, "meanwhile");
  await sim.track("reload", restarted);
  await sim.run(15_000);
  checkEach(lanes, (lane) => {
    lane.assertRanOnce("before");
    lane.assertRanOnce("meanwhile");
  });
});

for (const kind of withHandlers) {
  scenario(
    `${kind.name}: a running handler finishes before a plugin restarts`,
    options,
    async (sim) => {
      const [lane] = lanesOf([kind]);
      const world = await World.start(sim, [lane]);
      const use = (node: Node) => Promise.resolve(void node.get(application));
      sim.scheduler.after(1000, await world.startHeld([lane], "running", use));
      await sim.track("reload", restartPlugin(world.server.value, 2000));
      await sim.run(2000);
      lane.assertRanOnce("running");
    },
  );
}

scenario("work for a plugin's own handlers waits for its next instance", options, async (sim) => {
  // A plugin that hosts a type, a workflow or a region restarts only with its node.
  const hosted = /session|table|timer|workflow|feed|region/;
  const lanes = lanesOf(pluginKinds.filter((it) => !hosted.test(it.name)));
  const world = await World.start(sim, lanes);
  const restarted = restartPlugin(world.server.value, 2000);
  // The old instance refuses what it has not started. An upload's items cannot be sent again.
  const repeatable = lanes.filter((it) => it.kind.name !== "upload");
  world.submit(repeatable, "before");
  await sim.run(500);
  world.submit(lanes, "meanwhile");
  await sim.track("reload", restarted);
  await sim.run(15_000);
  checkEach(lanes, (lane) => {
    if (repeatable.includes(lane)) lane.assertRanOnce("before");
    lane.assertRanOnce("meanwhile");
  });
});

scenario(
  "a plugin that is slow to restart fails no work that does not use it",
  options,
  async (sim) => {
    const lanes = lanesOf(withHandlers);
    const world = await World.start(sim, lanes);
    const restarted = restartPlugin(world.server.value, 29_000);
    await sim.run(100);
    world.submit(lanes, "urgent", { timeout: "2s" });
    world.submit(lanes, "patient");
    await sim.run(25_000);
    // A guaranteed message waits in its channel, and a server does not know a stream's timeout.
    const mayExpire = ["guaranteed message", "stream"];
    checkEach(lanes, (lane) => {
      lane.assertRanOnce("patient");
      if (!mayExpire.includes(lane.kind.name)) lane.assertRanOnce("urgent");
    });
    await sim.track("reload", restarted);
  },
);

scenario("a steady load neither fails nor keeps a plugin from restarting", options, async (sim) => {
  const lanes = lanesOf(withHandlers.filter((it) => it.name !== "cron job"));
  const world = await World.start(sim, lanes);
  for (const lane of lanes) {
    lane.behave = (_id, node) => sleep(150).then(() => node.get(application));
  }
  const ids = Array.from({ length: 30 }, (_, at) => `work ${at}`);
  let restarted: Promise<void> | undefined;
  for (const id of ids) {
    if (id === "work 15") restarted = restartPlugin(world.server.value, 300);
    world.submit(lanes, id);
    await sim.run(100);
  }
  await sim.track("reload", restarted!);
  await sim.run(15_000);
  checkEach(lanes, (lane) => ids.forEach((id) => lane.assertRanOnce(id)));
});

scenario("the restart of a built-in plugin waits for no handler", options, async (sim) => {
  const lanes = lanesOf(withHandlers.filter((it) => it.name === "job"));
  const world = await World.start(sim, lanes);
  await world.startHeld(lanes, "running");
  const sinceMs = sim.now;
  const reload = world.server.value.reconfigure({ plugins: { round_robin: false } });
  const { stopped } = await sim.track("reload", reload);
  assert.deepEqual(stopped.map(({ id }) => id), ["round_robin"]);
  assert.ok(sim.now - sinceMs < 100);
});
