/** Restarts, leaves and stops of nodes whose work takes minutes. */
import assert from "node:assert/strict";
import { z } from "zod";
import { bulk, maintenance, views } from "../../../core/mod.ts";
import { defineQueue, defineService, type Node } from "../../../mod.ts";
import type { NodeMaintenance } from "../../../plugins/operations/admin/maintenance/node_maintenance.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { RenderFarm, startSupervised } from "../services/render_farm.ts";

const once = { seeds: 1, runs: 1 } as const;
const builds = defineQueue("builds", { version: 1, input: z.int() });
const oven = defineService("oven", {
  version: 1,
  methods: {
    bake: { input: z.int(), output: z.void() },
    watch: { input: z.void(), stream: z.int(), endless: true },
  },
});

/** Returns what the stops have logged as aborted. */
function abortedWork(sim: Simulation): unknown[] {
  return sim.logs.filter((it) => /is aborted/.test(it.message)).map((it) => it.fields?.work);
}

/** A hub, and a worker that is the only one to bake, build, report and receive. */
async function start(sim: Simulation) {
  const events: string[] = [];
  const work = async (name: string, ms: number): Promise<void> => {
    events.push(`${name} began`);
    await sim.run(ms);
    events.push(`${name} ended`);
  };
  const program = (node: Node): void => {
    node.serve(oven, {
      bake: (ms) => ms < 1000 ? sim.run(ms) : work("call", ms),
      async *watch() {
        yield 0;
        await new Promise(() => {});
      },
    });
    node.work(builds, (ms) => work(`job ${ms}`, ms), { concurrency: 2 });
    node.get(bulk).handle("film", async (transfer) => {
      await Array.fromAsync(transfer.accept());
      await work("transfer", 25_000);
    });
  };
  const hub = (await startSupervised(sim, "hub", "sclerotia")).value;
  const worker = await startSupervised(sim, "worker", "rhizomorph", program);
  await sim.run(5000);
  return { hub, worker, events, work, client: hub.client(oven, { timeout: "1h" }) };
}

extendedScenario("a rolling restart under a backlog repeats nothing", { seeds: 3 }, async (sim) => {
  const farm = await RenderFarm.start(sim);
  const renders = farm.render(84);
  await sim.run(10_000);
  const waits: unknown[] = [];
  await farm.callers[0].value.cluster.rollingRestart({
    only: ["small", "medium", "large"],
    onProgress: ({ waitingFor }) => waits.push(waitingFor),
  });
  assert.deepEqual(await renders, []);
  farm.assertEachRanOnce();
  assert.ok(waits.includes('to finish 16 calls of "renderer/render"'), `${waits}`);
  assert.deepEqual(abortedWork(sim), []);
});

scenario("a restart waits for the calls that its node has made", once, async (sim) => {
  const farm = await RenderFarm.start(sim);
  const renders = farm.render(8);
  await farm.callers[0].value.cluster.rollingRestart({ only: ["web"] });
  assert.deepEqual(await renders, []);
});

extendedScenario(
  "a restart waits for each kind of work, and the node serves on",
  once,
  async (sim) => {
    const { hub, worker, events, work, client } = await start(sim);
    worker.value.cron("report", "* * * * *", () => work("run", 100_000));
    await sim.until(() => events.includes("run began"), 70_000);
    await hub.queue(builds).add(120_000);
    const done = [
      client.bake(110_000),
      hub.get(bulk).send("worker", "film", () => ReadableStream.from([new Uint8Array(1)])),
    ];
    Array.fromAsync(client.watch()).catch(() => {});
    await sim.until(() => events.length === 4);
    const waits: unknown[] = [];
    let isBack = false;
    const restart = hub.cluster.rollingRestart({
      only: ["worker"],
      onProgress: ({ waitingFor }) => waits.push(waitingFor),
    }).finally(() => isBack = true);
    await sim.run(2000);
    await hub.queue(builds).add(1);
    const sinceMs = sim.now;
    while (!isBack) await client.bake(300, { timeout: "10s" });
    await Promise.all([restart, ...done]);
    assert.ok(sim.now - sinceMs < 140_000, "short calls have delayed the restart");
    for (const kind of ["call", "job", "cron run", "transfer"]) {
      assert.match(`${waits[0]}`, RegExp(kind));
    }
    assert.deepEqual(events.slice(4), [
      ...["transfer", "run", "call", "job 120000"].map((it) => `${it} ended`),
      ...["job 1 began", "job 1 ended"],
    ]);
    assert.deepEqual(abortedWork(sim), []);
  },
);

scenario("a restart goes on after its wait, and says what that cuts off", once, async (sim) => {
  const { hub, events, client } = await start(sim);
  await hub.queue(builds).add(600_000);
  const call = client.bake(600_000).catch((error) => error.code);
  await sim.until(() => events.length === 2);
  const warnings: string[] = [];
  const onWarning = (message: string) => void warnings.push(message);
  await hub.cluster.rollingRestart({ only: ["worker"], wait: "30s", onWarning });
  assert.match(`${warnings}`, /The wait is over: "worker" restarts despite 1 /);
  assert.equal(await call, "unavailable");
  assert.deepEqual(abortedWork(sim).sort(), ['1 call of "oven/bake"', '1 job of "builds"']);
});

scenario("a node takes work again after a cancelled restart", once, async (sim) => {
  const { hub, worker, events } = await start(sim);
  await hub.queue(builds).add(600_000);
  await sim.until(() => events.length === 1);
  const cancel = new AbortController();
  const restart = hub.cluster.rollingRestart({ only: ["worker"], signal: cancel.signal });
  await sim.run(5000);
  await hub.queue(builds).add(1);
  cancel.abort();
  await assert.rejects(restart);
  await sim.until(() => events.includes("job 1 ended"), 2000);
  assert.equal(worker.incarnation, 1);
  assert.equal(hub.services().find((it) => it.node === "worker")?.troubles, undefined);
});

scenario("a node takes work again if the command dies", once, async (sim) => {
  const { hub, events } = await start(sim);
  await hub.get(maintenance).quiesce!("worker", "turn", 30_000);
  await hub.queue(builds).add(1);
  await sim.run(25_000);
  assert.deepEqual(events, []);
  await sim.until(() => events.length > 0, 10_000);
});

scenario("a leave waits for running work, and shows it", once, async (sim) => {
  const { hub, worker, events, client } = await start(sim);
  await hub.queue(builds).add(90_000);
  const call = client.bake(60_000);
  await sim.until(() => events.length === 2);
  const upkeep = hub.get(maintenance) as NodeMaintenance;
  const { leaveProgress } = await upkeep.requestLeave("worker", false, "15m");
  assert.match(`${leaveProgress}`, /^finishing .*1 job of "builds"/);
  await Promise.all([call, worker.value.closed]);
  assert.deepEqual(events.slice(2), ["call ended", "job 90000 ended"]);
});

scenario("the drainTimeout of services is the default of bulk", once, async (sim) => {
  const plugins = { static: { seeds: ["hub:7000"] }, services: { drainTimeout: "20m" } };
  const hub = await sim.node("hub", simulatedNode({ plugins }));
  const worker = await sim.node("worker", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  worker.value.get(bulk).handle(
    "film",
    async (transfer) => void await Array.fromAsync(transfer.accept()),
  );
  worker.value.serve(oven, { bake: (ms) => sim.run(ms), async *watch() {} });
  await sim.run(3000);
  async function* film() {
    for (let part = 0; part < 6; part++) yield await sim.run(10_000).then(() => new Uint8Array(1));
  }
  const sending = hub.value.get(bulk).send("worker", "film", () => ReadableStream.from(film()));
  await sim.run(11_000);
  await Promise.all([sending, sim.stop("worker")]);
  assert.deepEqual(abortedWork(sim), []);
});

scenario("a drain counts the work that it aborts", once, async (sim) => {
  const { worker, events, client } = await start(sim);
  const calls = [1, 2].map(() => client.bake(60_000).catch(() => {}));
  await sim.until(() => events.length === 2);
  await Promise.all([worker.value.drain(), ...calls]);
  assert.deepEqual(abortedWork(sim), ['2 calls of "oven/bake"']);
  assert.equal(worker.value.metrics().failover.work_aborted, 2);
});

scenario("a sole worker runs the jobs that its own calls wait for", once, async (sim) => {
  const hub = (await startSupervised(sim, "hub", "sclerotia")).value;
  await startSupervised(sim, "worker", "rhizomorph", (node) => {
    node.work(builds, (ms) => sim.run(ms));
    const queue = node.queue(builds);
    node.serve(oven, {
      bake: async (ms, { signal }) => await queue.result((await queue.add(ms)).id, { signal }),
      watch: () => [],
    });
  });
  await sim.run(5000);
  const bake = () => hub.client(oven).bake(100).catch(() => {});
  const timer = setInterval(bake, 250);
  await sim.run(2000);
  await hub.queue(builds).add(3000);
  const sinceMs = sim.now;
  await hub.cluster.rollingRestart({ only: ["worker"] });
  clearInterval(timer);
  assert.ok(sim.now - sinceMs < 60_000, "the calls have waited for jobs that nobody ran");
});

scenario("a restart from the dashboard waits for running work too", once, async (sim) => {
  const { hub, worker, events, client } = await start(sim);
  const call = client.bake(100_000);
  await sim.until(() => events.includes("call began"));
  const before = worker.value;
  await hub.get(views).act("worker", { do: "restart" }, "test");
  await call;
  await before.closed;
  assert.deepEqual([before.restarting, abortedWork(sim)], [true, []]);
});
