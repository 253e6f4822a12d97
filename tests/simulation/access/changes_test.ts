// What a policy does to topics, borrowed names, open requests and health.
import assert from "node:assert/strict";
import { z } from "zod";
import { bulk, coordination, peers, requestIdKey } from "../../../core/mod.ts";
import { codeOf, type Node } from "../../../mod.ts";
import { driftMs } from "../../../plugins/communication/services/directory/policy_drift.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import {
  bytes,
  catalogs,
  chores,
  commands,
  desks,
  deviceRule,
  meters,
  readings,
  room,
  setPolicy,
  settings,
  start,
  startDevice,
  startHub,
} from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const policy = { allow: [deviceRule] };
const nothingGranted = { allow: [{ tags: deviceRule.tags, only: true }] };
const client = { type: "hyphae", bindAddress: false } as const;
const denied = { code: "permission_denied" };

/** Reads a stream in the background. */
function follow(items: AsyncIterable<unknown>): { count: number; end?: string | undefined } {
  const reader: ReturnType<typeof follow> = { count: 0 };
  (async () => {
    for await (const _ of items) reader.count++;
  })().then(() => reader.end = "done", (error) => reader.end = codeOf(error));
  return reader;
}

function logged(sim: Simulation, node: string, message: string): string[] {
  const lines = sim.logs.filter((it) => it.node === node && it.message === message);
  return lines.map((it) => String(it.fields?.reason));
}

scenario("the policy refuses publishing and subscribing, and says so", once, async (sim) => {
  const hub = await startHub(sim, policy);
  const device = await startDevice(sim);
  const received: string[] = [];
  await hub.node.publish(commands, { device: "nobody" }, 0);
  await sim.run(1000);
  await device.subscribe(commands, { device: "other" }, () => void received.push("other"));
  await device.subscribe(commands, { device: "device" }, () => void received.push("own"));
  for (const id of ["other", "device"]) {
    void device.publish(readings, { site: "a", device: id }, 1);
    void hub.node.publish(commands, { device: id }, 1);
  }
  await sim.run(3000);
  assert.deepEqual([received, [...hub.seen]], [["own"], ["reading device"]]);
  assert.match(logged(sim, "device", "A subscriber refused values.")[0], /"reading.a.other"/);
  assert.match(logged(sim, "device", "A publisher refused a subscription.")[0], /"command.other"/);

  const node = { type: "rhizomorph", metadata: deviceRule.tags } as const;
  const informed = await start(sim, "informed", { node, plugins: { policy } as never });
  await assert.rejects(informed.publish(readings, { site: "a", device: "other" }, 1), denied);
  await assert.rejects(informed.subscribe(readings, {}, () => {}), denied);
  await informed.subscribe(commands, {}, () => {});
});

scenario("a confined device that does its job is refused nothing", once, async (sim) => {
  const hub = await startHub(sim, policy);
  await hub.node.store("secrets", z.int()).set("a", 1, { ttl: "1h" });
  const node = { type: "rhizomorph", metadata: deviceRule.tags } as const;
  const device = await start(sim, "device", { node, plugins: { policy } as never });
  await device.table(settings).put("device", { n: 1 });
  await device.store("state", z.int()).set("device/a", 1, { ttl: "10s" });
  await device.presence("meters", z.int()).track("device", 1);
  await sim.run(60_000);
  assert.equal((await hub.node.presence("meters", z.int()).list()).length, 1);
  assert.equal(await device.store("state", z.int()).get("device/a"), undefined);
  assert.deepEqual(logged(sim, "hub", "Policy denied an action."), []);
  assert.deepEqual([hub.node.health().status, device.health().status], ["healthy", "healthy"]);
});

scenario("a withdrawn rule ends what the device has open", once, async (sim) => {
  const { node: hub } = await startHub(sim, policy);
  const device = await startDevice(sim);
  const got = { commands: 0, jobs: 0 };
  await device.subscribe(commands, {}, () => void got.commands++);
  device.work(chores.yes, () => String(got.jobs++));
  const prices = hub.store("prices", z.int());
  const readers = [
    follow(device.client(desks.yes).follow()),
    follow(device.session(room, "device").subscribe({ after: 0 })),
    follow(device.store("prices", z.int()).watch("tea")),
  ];
  const endless = new ReadableStream({
    pull: (it) => sim.run(100).then(() => it.enqueue(bytes.slice())),
  });
  const upload = device.get(bulk).send("hub", "yes", () => endless).catch(codeOf);
  const produce = async () => {
    await hub.publish(commands, { device: "device" }, 1);
    await hub.queue(chores.yes).add(1);
    await hub.session(room, "device").say();
    await prices.update("tea", (it = 0) => it + 1);
    await sim.run(2000);
  };
  await sim.run(3000);
  await produce();
  assert.deepEqual(got, { commands: 1, jobs: 1 });
  assert.ok(readers.every((it) => it.count > 0 && it.end === undefined));

  await setPolicy(hub, nothingGranted);
  await sim.run(50);
  const counts = readers.map((it) => it.count);
  await produce();
  assert.deepEqual(got, { commands: 1, jobs: 1 });
  assert.deepEqual(readers, counts.map((count) => ({ count, end: "permission_denied" })));
  assert.equal(await upload, "permission_denied");

  await setPolicy(hub, policy);
  await sim.until(() => got.jobs === 2);
});

scenario("a withdrawn service ends the streams that the device serves", once, async (sim) => {
  const { node: hub } = await startHub(sim, policy);
  const device = await startDevice(sim);
  device.serve(meters.yes, {
    yes: () => "",
    no: () => "",
    async *follow() {
      for (let n = 0;; n++) yield await sim.run(100).then(() => n);
    },
  });
  const reader = follow(hub.client(meters.yes).follow());
  await sim.until(() => reader.count > 0);
  await setPolicy(hub, { allow: [{ ...deviceRule, lock: [] }] });
  await sim.run(1000);
  assert.equal(reader.end, undefined);
  await setPolicy(hub, nothingGranted);
  await sim.run(50);
  assert.equal(reader.end, "permission_denied");
});

scenario("a withdrawn lock passes to the next node that waits", once, async (sim) => {
  const { node: hub } = await startHub(sim, policy);
  const device = await startDevice(sim);
  const held = await device.lock("lock-yes");
  await sim.run(30_000);
  assert.ok(!held.signal.aborted);
  await setPolicy(hub, nothingGranted);
  await hub.lock("lock-yes", { wait: "20s" });
  assert.ok(held.signal.aborted);
});

extendedScenario("a host that becomes confined gets no further change", once, async (sim) => {
  const { node: hub } = await startHub(sim, {});
  await start(sim, "second", { plugins: {} });
  const device = await startDevice(sim);
  const others = sim.nodes.filter((it) => it.name !== "hub").map((it) => it.value as Node);
  for (const it of others) it.host(catalogs.no);
  await sim.run(15_000);
  const members = async () => {
    const { entries } = await hub.get(coordination).read("mycnet.shards", { key: "catalog-no/0" });
    return new TextDecoder().decode(entries[0].value);
  };
  assert.match(await members(), /device/);
  for (const it of [hub, others[0]]) await setPolicy(it, policy);
  await sim.run(15_000);
  const before = device.metrics().communication.bytes_received;
  for (let n = 0; n < 500; n++) await hub.table(catalogs.no).put(`key-${n}`, { n });
  assert.ok(device.metrics().communication.bytes_received - before < 5000);
  await assert.rejects(device.table(catalogs.no).get("key-499", { timeout: "5s" }));
});

scenario("a withdrawn relay closes its tunnels", once, async (sim) => {
  await startHub(sim, policy);
  const options = { node: { type: "rhizomorph" }, plugins: { policy } } as const;
  const gate = await start(sim, "gate", options as never);
  sim.network.machine("device");
  sim.network.partition([["device"], ["hub"]]);
  const device = await startDevice(sim);
  await sim.run(1000);
  await device.get(peers).connect("relay://hub@gate");
  const reader = follow(device.client(desks.yes).follow());
  await sim.until(() => reader.count > 0);
  await setPolicy(gate, nothingGranted);
  await sim.run(1000);
  assert.notEqual(reader.end, undefined);
  assert.equal(gate.metrics().communication.relay_tunnels, 0);
});

scenario("a client that is no caller of the stores keeps its tables", once, async (sim) => {
  const fullNodes = [{ types: ["sclerotia"] }];
  const { node: hub } = await startHub(sim, {});
  const till = await start(sim, "till", { node: client });
  const readers = [
    follow(till.client(desks.no).follow()),
    follow(till.store("prices", z.int()).watch("tea")),
  ];
  await sim.until(() => readers.every((it) => it.count > 0));
  await setPolicy(hub, { callers: { "mycnet.coordination": fullNodes, "desk-no": fullNodes } });
  await sim.until(() => readers.every((it) => it.end === "permission_denied"));
  await assert.rejects(till.store("prices", z.int()).set("tea", 0), denied);
  await assert.rejects(till.store("prices", z.int()).list(), denied);
  await assert.rejects(till.lock("door"), denied);
  await till.table(settings).put("till", { n: 1 });
  await till.queue(chores.no).add(1);
});

scenario("a client names a gateway's user only with a rule", once, async (sim) => {
  await startHub(sim, { allow: [{ nodes: ["front"], gateway: ["desk-yes"] }] });
  const kiosk = await start(sim, "kiosk", { node: client });
  const front = await start(sim, "front", { node: client });
  const metadata = { "client": "jwt:ada", "client.role": "agent" };
  const asGateway = { metadata: { ...metadata, [requestIdKey]: "1" } };
  assert.equal(await kiosk.client(desks.yes).yes(undefined, { metadata }), "nobody");
  await assert.rejects(
    kiosk.client(desks.yes).yes(undefined, asGateway),
    /"gateway": \["desk-yes"\]/,
  );
  assert.equal(await front.client(desks.yes).yes(undefined, asGateway), "jwt:ada");
});

extendedScenario(
  "health names the nodes whose policy differs for longer than a deploy",
  once,
  async (sim) => {
    const startWith = (name: string, policy: object, type = "sclerotia") =>
      start(
        sim,
        name,
        { node: { type }, plugins: { policy, raft: false, replication: false } } as never,
      );
    const hub = await startWith("hub", policy);
    const reordered = { allow: [{ ...deviceRule, call: deviceRule.call.toReversed() }] };
    await startWith("second", reordered);
    const stale = await startWith("stale", {});
    await startWith("office", {}, "rhizomorph");
    await startWith("till", {}, "hyphae");
    await startWith("kiosk", policy, "hyphae");
    await start(sim, "device", {
      node: { type: "rhizomorph", metadata: deviceRule.tags },
      plugins: { policy, raft: false, replication: false } as never,
    });
    const reasons = (node: Node) => node.health().reasons.join();
    await sim.run(driftMs - 60_000);
    assert.doesNotMatch(reasons(hub), /policy/);
    await sim.run(120_000);
    assert.match(reasons(hub), /the policy of office, stale, till differs/);
    assert.match(reasons(stale), /the policy of stale differs/);
    await sim.stop("office");
    await sim.stop("till");
    await stale.reconfigure(
      { plugins: { static: { seeds: ["hub:7000"] }, relay: {}, file: {}, policy } } as never,
    );
    await sim.run(5000);
    assert.doesNotMatch(reasons(hub) + reasons(stale), /policy/);
  },
);
