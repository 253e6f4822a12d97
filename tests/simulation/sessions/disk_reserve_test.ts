// Below the reserve of free space, data stops growing, and all that frees space goes on.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { statedReason } from "../../../core/kit/error_reason.ts";
import { defineQueue, defineSession, defineWorkflow } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { list, listParts, once, patient, SessionWorld } from "./fixture.ts";

const oneShard = { ...listParts, shards: 1 } as const;
const start = (sim, names, parts = {}) =>
  SessionWorld.start(sim, names, defineSession("list", { ...oneShard, ...parts }));
const pad = (bytes: number) => ({ state }) => void (state.padding = "x".repeat(bytes));
const isRefusal = (error) => error.code === "unavailable" && statedReason(error) === "disk_short";
const reasonsOf = (host) => host.value.health().reasons.join();

async function setFree(sim, hosts, bytes: number): Promise<void> {
  for (const { disk } of hosts) disk.freeBytes = bytes;
  await sim.run(1000);
}

extendedScenario("sessions stop growing once too few copies have room", once, async (sim) => {
  const world = await start(sim, "abc", { expireAfter: "1m" });
  const backups = world.hosts.filter((it) => it !== world.ownerOf("a"));
  await setFree(sim, world.hosts, 700e6);
  assert.match(reasonsOf(backups[0]), /close to the reserve/);
  await setFree(sim, [backups[0]], 4e8);
  for (const key of "ab") await world.run(key, pad(50_000));
  await setFree(sim, backups, 4e8);
  assert.match(reasonsOf(backups[1]), /below the reserve/);
  for (let round = 0; round < 30; round++) {
    await assert.rejects(world.run("c", pad(40_000)), isRefusal);
  }
  const transaction = world.caller.value.transaction((tx) =>
    tx.session(list, "c").script(undefined)
  );
  await assert.rejects(transaction, isRefusal);
  await world.session("a").push(1);
  await world.run("b", (context) => context.delete());
  await world.run("c", pad(40_000));
  await assert.rejects(world.run("d", pad(40_000)), isRefusal);
  await world.session("d").script(undefined, { priority: "critical" });
  await sim.run(70_000);
  assert.equal(await backups[0].value.sessions(list).count(), 0);
  await setFree(sim, world.hosts, 1e10);
  await world.run("e", pad(500_000));
  await assertHeals(sim, world.hosts);
});

scenario("a handler with outside effects is stored, or does not run", once, async (sim) => {
  const world = await start(sim, "a");
  await setFree(sim, world.hosts, 1e8);
  let payments = 0;
  const pay = async (context) => {
    payments++;
    await sim.run(1);
    pad(10_000)(context);
  };
  await world.run("a", pay);
  await assert.rejects(world.run("b", pay), isRefusal);
  assert.equal(payments, 1);
  await setFree(sim, world.hosts, 1e10);
  await world.run("b", pay);
});

scenario("new jobs and runs are refused, and accepted ones finish or wait", once, async (sim) => {
  const world = await start(sim, "a");
  const node = world.hosts[0].value;
  const sizes = defineQueue("sizes", { version: 1, input: z.int(), attempts: 2 });
  const nap = defineWorkflow("nap", { version: 1, shards: 1, input: z.int(), output: z.int() });
  const done: number[] = [];
  node.work(sizes, async (bytes) => {
    await world.run(`${bytes}`, pad(bytes));
    done.push(bytes);
  }, { concurrency: 1 });
  await node.host(nap, async (input, run) => {
    await run.sleep("nap", "5s");
    return await run.step("double", () => 2 * input);
  }).whenReady();
  for (const bytes of [1, 50_000]) await node.queue(sizes).add(bytes, { delay: "5s" });
  await node.workflow(nap, "early").start(2);
  await setFree(sim, world.hosts, 1e8);
  await assert.rejects(node.queue(sizes).add(2), isRefusal);
  await assert.rejects(node.workflow(nap, "late").start(1), isRefusal);
  assert.equal(await node.workflow(nap, "early").result(patient), 4);
  await sim.run(60_000);
  assert.deepEqual(done, [1]);
  await setFree(sim, world.hosts, 1e10);
  await sim.until(() => done.length === 2, 10_000);
});

scenario(
  "an index is built once there is room, and deletions work until then",
  once,
  async (sim) => {
    const world = await start(sim, "a");
    for (const key of "ab") await world.run(key, pad(1));
    await setFree(sim, world.hosts, 1e8);
    world.definition = defineSession("list", {
      ...oneShard,
      indexes: { byPadding: { on: ["padding"] } },
    });
    await world.restartAll();
    await sim.run(15_000);
    assert.match(reasonsOf(world.hosts[0]), /byPadding.* is delayed: .*below the reserve/);
    await world.run("b", (context) => context.delete());
    await setFree(sim, world.hosts, 1e10);
    await sim.run(5000);
    const query = world.hosts[0].value.sessions(world.definition).index("byPadding", {
      padding: "x",
    });
    assert.equal(await query.count(), 1);
  },
);

scenario("a further copy waits for room on its host", once, async (sim) => {
  const world = await start(sim, "ab");
  await world.run("a", pad(1));
  await world.add("c");
  await setFree(sim, [world.hosts[2]], 1e8);
  const copies = async () =>
    (await world.caller.value.get(replicationLog).status())[0].shards[0].copies.length;
  await sim.run(20_000);
  assert.equal(await copies(), 2);
  await sim.run(10_000);
  assert.match(reasonsOf(world.hosts[0]), /waits for disk space on "c"/);
  await world.run("a", pad(50_000));
  await setFree(sim, world.hosts, 1e10);
  await assertHeals(sim, world.hosts);
  assert.equal(await copies(), 3);
});

extendedScenario("jobs and steps outlast a long shortage", once, async (sim) => {
  const world = await start(sim, "a");
  const node = world.hosts[0].value;
  const queue = defineQueue("grow", { version: 1, input: z.string(), attempts: 2 });
  const flow = defineWorkflow("flow", { version: 1, shards: 1, input: z.string() });
  const done: string[] = [];
  const grow = async (key: string) => {
    await world.run(key, pad(50_000));
    done.push(key);
  };
  node.work(queue, grow);
  await node.host(flow, async (key, run) => {
    await run.sleep("nap", "5s");
    await run.step("grow", () => grow(key), { attempts: 2 });
  }).whenReady();
  await node.queue(queue).add("job", { delay: "5s" });
  await node.workflow(flow, "early").start("step");
  await setFree(sim, world.hosts, 1e8);
  await sim.run(680_000);
  assert.deepEqual(done, []);
  await setFree(sim, world.hosts, 1e10);
  await sim.run(65_000);
  assert.deepEqual(done.sort(), ["job", "step"]);
});
