// What a rule grants works in every form, and through failures.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination, type Host, maintenance, peers } from "../../../core/mod.ts";
import {
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import { clusterInstanceId } from "../../../plugins/data/sessions/history/cluster_instance.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { deviceRule, settings, start, startDevice, startHub } from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const denied = { code: "permission_denied" };
const state = z.object({ n: z.int() });

function confinedTo(grants: object): object {
  return { allow: [{ tags: deviceRule.tags, only: true, ...grants }] };
}

function denials(sim: Simulation): string[] {
  const lines = sim.logs.filter((it) => it.message === "Policy denied an action.");
  return lines.map((it) => String(it.fields?.reason));
}

const trip = defineWorkflow("trip", {
  version: 1,
  shards: 1,
  input: z.int(),
  output: z.int(),
  signals: { go: z.int() },
  replies: { go: z.int() },
});

async function startTrips(sim: Simulation, call: string[]): Promise<{ hub: Node; device: Node }> {
  const { node: hub } = await startHub(sim, confinedTo({ call }));
  await hub.host(trip, async (input, run) => {
    const request = await run.receive(["go"]);
    request.reply(request.value);
    return input;
  }).whenReady();
  return { hub, device: await startDevice(sim) };
}

scenario("a rule names a workflow's methods as programs do", once, async (sim) => {
  const methods = ["start", "request", "result"];
  const { device } = await startTrips(sim, methods.map((it) => `trip/${it}:{id}/*`));
  const run = device.workflow(trip, "device/1");
  await run.start(1);
  assert.equal(await run.request("go", 2), 2);
  assert.equal(await run.result(), 1);
  const start = { input: 1 };
  assert.equal(await device.workflow(trip, "device/2").request("go", 3, { start }), 3);
  await assert.rejects(device.workflows(trip).status(), /may not call "trip\/status"/);
  await assert.rejects(device.workflow(trip, "other/1").request("go", 3, { start }), denied);
  await assert.rejects(
    device.workflow(trip, "device/3").signal("go", 3, { start }),
    /may not call "trip\/signal:device\/3"/,
  );
});

scenario("a transaction starts only the runs that a rule grants", once, async (sim) => {
  const { hub, device } = await startTrips(sim, ["trip/start:{id}/*"]);
  await device.transaction((tx) => tx.workflow(trip, "device/1").start(1));
  assert.equal(await hub.workflow(trip, "device/1").request("go", 2), 2);
  await assert.rejects(device.transaction((tx) => tx.workflow(trip, "other/1").start(1)), denied);
  await assert.rejects(
    device.transaction((tx) => tx.workflow(trip, "device/1").signal("go", 1)),
    denied,
  );
});

scenario("a session's handler starts only the runs that a rule grants", once, async (sim) => {
  const starter = defineSession("starter", {
    version: 1,
    shards: 1,
    state,
    methods: { begin: { input: z.string(), output: z.void() } },
  });
  const policy = confinedTo({ host: ["starter"], call: ["trip/start:{id}/*"] });
  const { node: hub } = await startHub(sim, policy);
  await hub.host(trip, (input) => input).whenReady();
  const device = await startDevice(sim);
  await device.host(starter, {
    create: () => ({ n: 0 }),
    begin: (id, context) => context.workflow(trip, id).start(1),
  }).whenReady();
  for (const id of ["device/1", "other/1"]) {
    await device.session(starter, "a").begin(id);
    await sim.run(3000);
  }
  assert.equal((await hub.workflow(trip, "device/1").get())?.state, "completed");
  assert.equal(await hub.workflow(trip, "other/1").get(), undefined);
});

scenario("a device keeps the idempotency keys of its own transactions", once, async (sim) => {
  await startHub(sim, confinedTo({ call: ["settings:{id}", "mycnet.idempotency:{id}/*"] }));
  const device = await startDevice(sim);
  const put = (idempotencyKey: string, n: number) =>
    device.transaction((tx) => tx.table(settings).put("device", { n }), { idempotencyKey });
  await put("device/1", 1);
  await put("device/1", 2);
  assert.deepEqual(await device.table(settings).get("device"), { n: 1 });
  await assert.rejects(put("other/1", 3), denied);
});

extendedScenario(
  "a confined host recovers a transaction whose caller has crashed",
  once,
  async (sim) => {
    const local = defineTable("local", { state, shards: 1 });
    const { node: hub } = await startHub(sim, confinedTo({ host: ["local"] }));
    const device = await startDevice(sim);
    await device.host(local).whenReady();
    for (const verb of ["decide", "commit"]) {
      const name = `before-${verb}`;
      const office = await start(sim, name, { node: { type: "rhizomorph" } });
      const reached = Promise.withResolvers<void>();
      office.use((call, next) => {
        if (!Array.isArray(call.input) || call.input[0] !== verb) return next();
        reached.resolve();
        return new Promise(() => {});
      });
      await sim.run(1000);
      office.transaction(async (tx) => {
        await tx.table(settings).put(verb, { n: 1 });
        await tx.table(local).put(verb, { n: 1 });
      }).catch(() => {});
      await reached.promise;
      sim.crash(name);
      await sim.run(60_000);
      const expected = verb === "commit" ? { n: 1 } : undefined;
      assert.deepEqual(await hub.table(local).get(verb), expected);
      assert.deepEqual(await hub.table(settings).get(verb), expected);
    }
    assert.deepEqual((await hub.get(coordination).read("mycnet.transactions")).entries, []);
    assert.deepEqual(denials(sim).filter((it) => it.includes("mycnet.transactions")), []);
  },
);

scenario("a device does not keep trying to report a failover", once, async (sim) => {
  const clock = defineService("clock", {
    version: 1,
    methods: { read: { input: z.void(), output: z.string(), idempotent: true } },
  });
  const { node: hub } = await startHub(sim, confinedTo({ call: ["clock"] }));
  hub.serve(clock, { read: () => "hub" });
  const worker = await start(sim, "worker", { node: { type: "rhizomorph" } });
  worker.serve(clock, { read: () => new Promise<string>(() => {}) });
  const device = await startDevice(sim);
  await device.get(peers).connect("worker:7000");
  await sim.run(3000);
  const reads = Array.from({ length: 20 }, () => device.client(clock).read());
  await sim.run(500);
  sim.crash("worker");
  await Promise.all(reads);
  await sim.run(90_000);
  assert.equal(hub.metrics().communication.calls_denied, 1);
});

scenario(
  "the first mirror creates the cluster's id, and no device changes it",
  once,
  async (sim) => {
    await startHub(sim, confinedTo({}));
    const engine = (await startDevice(sim)).get(coordination);
    const host = { id: () => "first" } as Host;
    assert.equal(await clusterInstanceId(host, engine, new AbortController().signal), "first");
    await assert.rejects(
      engine.commit({ then: [{ table: "mycnet.instance", key: "first" }] }),
      denied,
    );
  },
);

scenario("a region moves to the workers that a tag lets hold it", once, async (sim) => {
  const tags = { role: "keeper" };
  const policy = { allow: [{ tags, hold: ["*"] }] };
  const { node: hub } = await startHub(sim, policy);
  const options = { node: { type: "rhizomorph", metadata: tags }, plugins: { policy } } as const;
  const first = await start(sim, "first", options as never);
  await start(sim, "second", options as never);
  await sim.run(3000);
  await first.memory("board", { bytes: 65_536, backup: "hub" });
  await sim.run(3000);
  const operator = hub.get(maintenance) as never as { leave(id: string, force: boolean): unknown };
  await operator.leave("first", false);
  await first.closed;
});
