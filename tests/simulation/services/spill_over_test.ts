// Calls stay in their datacenter while it has capacity. All settings are the defaults.
import assert from "node:assert/strict";
import { services } from "../../../core/contracts/services.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { RoutingWorld } from "./routing_fixture.ts";

const local = ["east-1", "east-2"];

interface Datacenters {
  readonly sim: Simulation;
  readonly world: RoutingWorld;
  /** Makes calls at a steady rate. None may fail. Returns the share that left the datacenter. */
  remoteShare(perSecond: number, seconds: number): Promise<number>;
}

/** Runs a test without and with a rule. The rule leaves out an idle local server, `east-other`. */
function test(name: string, body: (it: Datacenters) => Promise<void>): void {
  for (const isRuled of [false, true]) {
    scenario(isRuled ? `${name}, under a routing rule` : name, { seeds: 1 }, async (sim) => {
      const world = new RoutingWorld(sim);
      const caller = await world.add("caller", { datacenter: "east" });
      for (const id of [...local, "west-1", "west-2", "north-1"]) {
        const metadata = { pool: "a" };
        await world.add(id, { datacenter: id.split("-")[0], metadata, serves: 1 });
        world.behaviour[id].cpuMs = 10;
      }
      if (isRuled) {
        await world.add("east-other", { datacenter: "east", serves: 1 });
        const rules = [{ name: "pin", to: [{ nodeMetadata: { pool: "a" } }] }];
        caller.get(services).setRoute("shop", { rules });
      }
      await sim.run(3000);
      const client = world.client("caller");
      const remoteShare = async (perSecond: number, seconds: number) => {
        const calls: Promise<string>[] = [];
        for (let at = 0; at < perSecond * seconds; at++) {
          calls.push(client.who().catch((error) => `failed: ${error.message}`));
          await sim.run(1000 / perSecond);
        }
        const answers = await Promise.all(calls);
        assert.deepEqual(answers.filter((it) => /^(failed|east-other)/.test(it)).slice(0, 3), []);
        return answers.filter((it) => !local.includes(it)).length / answers.length;
      };
      assert.equal(await remoteShare(50, 2), 0);
      await body({ sim, world, remoteShare });
    });
  }
}

test("calls spill over from saturated servers, and return", async ({ remoteShare }) => {
  // The local servers can do 200 calls a second.
  assert.equal(await remoteShare(120, 2), 0);
  await remoteShare(320, 1);
  const share = await remoteShare(320, 4);
  assert.ok(share > 0.3 && share < 0.6, `${share} of the calls left`);
  await remoteShare(50, 2);
  assert.equal(await remoteShare(50, 2), 0);
});

test("calls spill over from servers that refuse them, and return", async (it) => {
  for (const id of local) it.world.behaviour[id].fails = "overloaded";
  assert.equal(await it.remoteShare(100, 5), 1);
  for (const id of local) it.world.behaviour[id].fails = undefined;
  await it.remoteShare(20, 5);
  assert.equal(await it.remoteShare(50, 2), 0);
});

test("calls spill over from more refusing servers than they have attempts", async (it) => {
  const more = ["east-3", "east-4", "east-5", "east-6"];
  for (const id of more) {
    await it.world.add(id, { datacenter: "east", metadata: { pool: "a" }, serves: 1 });
  }
  await it.sim.run(1000);
  for (const id of [...local, ...more]) it.world.behaviour[id].fails = "overloaded";
  assert.equal(await it.remoteShare(30, 10), 1);
});

test("calls and their retries stay local while one local server has room", async (it) => {
  it.world.behaviour["east-1"].fails = "overloaded";
  assert.equal(await it.remoteShare(50, 4), 0);
});

test("calls spill over from draining servers, and return", async (it) => {
  const drained = Promise.all(local.map((id) => it.world.node(id).drain()));
  await it.remoteShare(50, 1);
  await drained;
  assert.equal(await it.remoteShare(50, 1), 1);
  for (const id of local) await it.sim.restart(id);
  await it.remoteShare(50, 2);
  assert.equal(await it.remoteShare(50, 2), 0);
});

test("calls spill over from servers that were cut off, and return", async (it) => {
  const others = ["caller", "west-1", "west-2", "north-1"];
  const cut = it.sim.partition(local, others);
  await it.remoteShare(20, 3);
  assert.equal(await it.remoteShare(20, 20), 1);
  cut[Symbol.dispose]();
  await it.remoteShare(5, 40);
  assert.equal(await it.remoteShare(50, 2), 0);
});

test("calls spill over from crashed servers, and return", async (it) => {
  it.sim.crash("east-1");
  assert.equal(await it.remoteShare(50, 3), 0);
  it.sim.crash("east-2");
  assert.equal(await it.remoteShare(50, 3), 1);
  for (const id of local) await it.sim.restart(id);
  await it.remoteShare(50, 2);
  assert.equal(await it.remoteShare(50, 2), 0);
});

test("calls spill over from more failing servers than breakers may exclude", async (it) => {
  for (const id of ["west-2", "north-1"]) await it.sim.stop(id);
  for (const id of local) it.world.behaviour[id].fails = "unavailable";
  const failures = async (count: number) => {
    let failed = 0;
    for (let at = 0; at < count; at++) {
      await it.world.client("caller").buy().catch(() => failed++);
      await it.sim.run(20);
    }
    return failed;
  };
  await failures(50);
  assert.ok(await failures(100) < 10);
  for (const id of local) it.world.behaviour[id].fails = undefined;
  await it.sim.run(8000);
  assert.equal(await failures(20), 0);
  assert.equal(await it.world.client("caller").buy().then((id) => local.includes(id)), true);
});
