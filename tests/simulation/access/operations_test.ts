// A confined device can do exactly what its rule grants, through its link and through a relay.
import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import { judge } from "../../../cli/commands/security/policy_verdict.ts";
import { bulk, coordination, peers, requestIdKey } from "../../../core/mod.ts";
import { Node } from "../../../core/node/node.ts";
import { codeOf } from "../../../mod.ts";
import { policyConfig } from "../../../plugins/cluster/identity/policy_config.ts";
import { frameAccess } from "../../../protocols/policy/frames.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario } from "../harness.ts";
import {
  bytes,
  catalogs,
  chores,
  commands,
  desks,
  deviceRule,
  type Hub,
  meters,
  orders,
  readings,
  reports,
  room,
  settings,
  type Side,
  sides,
  start,
  startDevice,
  startHub,
} from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const timeout = "3s";
const policy = { allow: [deviceRule] };
const policyWithExtras = {
  allow: [deviceRule, { nodes: ["device"], hold: ["*"], read: ["sessions"] }],
};

interface Trial {
  readonly sim: Simulation;
  readonly hub: Hub;
  readonly device: Node;
  readonly side: Side;
  /** The device's id on the granted side, and another device's on the other. */
  readonly key: string;
}

/** It has failed if it throws `permission_denied`, or returns false. */
type Operation = (trial: Trial) => Promise<unknown>;

/** Lets the cluster work, and returns whether something has happened. */
async function happens(sim: Simulation, check: () => unknown, ms = 2000): Promise<boolean> {
  await sim.run(ms);
  return Boolean(await check());
}

async function first<T>(items: AsyncIterable<T>): Promise<T | undefined> {
  for await (const item of items) return item;
}

function oneWay(route: string, options: object): Operation {
  return async ({ sim, hub, device, side }) => {
    await device.send("hub", `custom.${side}.${route}`, bytes, options);
    return await happens(sim, () => hub.seen.has(`${side}.${route}`));
  };
}

const state = (device: Node) => device.store("state", z.int());

/** By the method of `Node` that they try, and a variant. */
const operations: Record<string, Operation> = {
  "client": ({ device, side }) => device.client(desks[side]).yes(),
  "client: a method": ({ device, side }) => device.client(desks.yes)[side](),
  "client: a stream": ({ device, side }) => first(device.client(desks[side]).follow()),
  "client: a gateway's user": async ({ device, side }) => {
    const metadata = { client: "ada", [requestIdKey]: "1" };
    return await device.client(desks[side]).yes(undefined, { metadata }) === "ada";
  },
  "serve": async ({ sim, hub, device, side }) => {
    device.serve(meters[side], { yes: () => "", no: () => "", async *follow() {} });
    await sim.run(1000);
    return await hub.node.client(meters[side]).yes(undefined, { timeout }).catch(() => false);
  },
  "table": ({ device, key }) => device.table(settings).put(key, { n: 1 }),
  "table: get": ({ device, key }) => device.table(settings).get(key),
  "table: getMany": ({ device, key }) => device.table(settings).getMany(["device", key]),
  "table: gets that share a call": async ({ device, key }) => {
    const table = device.table(settings);
    const [other, own] = await Promise.allSettled([table.get(key), table.get("device")]);
    assert.equal(own.status, "fulfilled");
    return other.status === "fulfilled";
  },
  "table: watch": async ({ device, key }) => void await first(device.table(settings).watch(key)),
  "session": ({ device, key }) => device.session(room, key).say(),
  "session: subscribe": async ({ hub, device, key }) => {
    await hub.node.session(room, key).say();
    return await first(device.session(room, key).subscribe({ after: 0 }));
  },
  "transaction: over two types": ({ device, key }) =>
    device.transaction(async (tx) => {
      await tx.session(room, "device").say();
      await tx.table(settings).put(key, { n: 2 });
    }),
  "transaction": ({ device, key }) =>
    device.transaction(async (tx) => await tx.session(room, key).say()),
  "host": async ({ sim, hub, device, side }) => {
    device.host(catalogs[side]);
    await sim.run(8000);
    await hub.node.table(catalogs[side]).put("tea", { n: 1 });
    const { entries } = await hub.node.get(coordination).read("mycnet.shards");
    return entries.some(({ key, value }) =>
      key.startsWith(`catalog-${side}/`) &&
      (key + new TextDecoder().decode(value)).includes("device")
    );
  },
  "queue": async ({ device, side }) => {
    const queue = device.queue(reports[side]);
    return await queue.result((await queue.add(1)).id);
  },
  "queue: a method": ({ device, side }) =>
    side === "yes" ? device.queue(reports.yes).add(1) : device.queue(reports.yes).status(),
  "queue: addMany": ({ device, key }) =>
    device.queue(reports.no).addMany([{ input: 1, id: `${key}/many` }]),
  "queue: a job": async ({ hub, device, key }) => {
    await hub.node.queue(reports.no).add(1, { id: `${key}/1` });
    return await device.queue(reports.no).result(`${key}/1`);
  },
  "queue: get": ({ device, key }) => device.queue(reports.no).get(`${key}/1`),
  "queue: replace": ({ device, key }) =>
    device.queue(reports.yes).add(1, { id: `${key}/1`, replace: true }),
  "queue: jobs that share a request": async ({ device, key }) => {
    const queue = device.queue(reports.no);
    const ids = [`${key}/2`, "device/3"];
    const adds = await Promise.allSettled(ids.map((id) => queue.add(1, { id })));
    const results = await Promise.allSettled(ids.map((id) => queue.result(id)));
    assert.deepEqual([adds[1].status, results[1].status], ["fulfilled", "fulfilled"]);
    assert.equal(adds[0].status, results[0].status);
    return adds[0].status === "fulfilled";
  },
  "transaction: a job": ({ device, key }) =>
    device.transaction((tx) => tx.queue(reports.no).add(1, { id: `${key}/4` })),
  "table: what update returns": async ({ hub, device, key }) => {
    await hub.node.table(catalogs.no).put(key, { n: 1 });
    return (await device.table(catalogs.no).update(key, {})).n === 1;
  },
  "work": async ({ sim, hub, device, side }) => {
    let hasRun = false;
    await hub.node.queue(chores[side]).add(1);
    device.work(chores[side], () => String(hasRun = true));
    return await happens(sim, () => hasRun);
  },
  "workflow": ({ device, side }) => device.workflow(orders[side], "device/1").execute(1),
  "workflow: a run": ({ device, key }) => device.workflow(orders.yes, `${key}/2`).execute(1),
  "publish": async ({ sim, hub, device, key }) => {
    await device.publish(readings, { site: "a.b", device: key }, 1);
    return await happens(sim, () => hub.seen.has(`reading ${key}`));
  },
  "subscribe": async ({ sim, hub, device, key }) => {
    const received: string[] = [];
    await device.subscribe(commands, {}, (_, { params }) => void received.push(params.device));
    await hub.node.publish(commands, { device: key }, 1);
    return await happens(sim, () => received.includes(key));
  },
  "send": oneWay("plain", {}),
  "send: high": oneWay("high", { reliability: "high" }),
  "send: guaranteed": oneWay("guaranteed", { reliability: "guaranteed" }),
  "broadcast": async ({ sim, hub, device, side }) => {
    await device.broadcast(`custom.${side}.broadcast`, bytes);
    return await happens(sim, () => hub.seen.has(`${side}.broadcast`));
  },
  "request": ({ device, side }) => device.request("hub", `custom.${side}`, bytes),
  "scatter": async ({ device, side }) =>
    (await first(device.scatter(`custom.${side}`, bytes, { nodes: ["hub"] })))!.ok,
  "quorum": ({ device, side }) =>
    device.quorum(`custom.${side}`, bytes, { nodes: ["hub"], need: 1 }).catch(() => false),
  "get: a byte stream": ({ device, side }) =>
    device.get(bulk).send("hub", side, () => ReadableStream.from([bytes])),
  "get: the runtime's records": async ({ device, side }) => {
    const table = side === "yes" ? "mycnet.shards" : "mycnet.failovers";
    return await device.get(coordination).read(table);
  },
  "store": ({ device, key }) => state(device).set(`${key}/a`, 1, { ttl: "1h" }),
  "store: get": ({ device, key }) => state(device).get(`${key}/a`),
  "store: update": ({ device, key }) => state(device).update(`${key}/a`, (it = 0) => it + 1),
  "store: gets that share a call": async ({ device, key }) => {
    const gets = [state(device).get(`${key}/a`), state(device).get("device/a")];
    const [other, own] = await Promise.allSettled(gets);
    assert.equal(own.status, "fulfilled");
    return other.status === "fulfilled";
  },
  "store: list": async ({ hub, device, key }) => {
    await state(hub.node).set(`${key}/b`, 1);
    return (await state(device).list()).some((it) => it.key === `${key}/b`);
  },
  "store: watchAll": async ({ sim, hub, device, key }) => {
    const news: unknown[] = [];
    void (async () => {
      for await (const it of state(device).watchAll()) news.push(it);
    })();
    await sim.run(1000);
    await state(hub.node).set(`${key}/c`, 1);
    return await happens(sim, () => Deno.inspect(news, { depth: 9 }).includes(`${key}/c`));
  },
  "store: a method": ({ device, side }) => {
    const prices = device.store("prices", z.int());
    return side === "yes" ? prices.get("tea") : prices.set("tea", 0);
  },
  "store: latent": async ({ sim, hub, device, side }) => {
    const open = (node: Node) => node.store(`latent-${side}`, z.int(), { tier: "latent" });
    await open(device).set("a", 1);
    return await happens(sim, () => open(hub.node).get("a"));
  },
  "lock": ({ device, side }) => device.lock(`lock-${side}`, { wait: timeout }),
  "elect": async ({ sim, device, side }) => {
    let hasLed = false;
    await using _candidacy = device.elect(`election-${side}`, () => hasLed = true);
    return await happens(sim, () => hasLed);
  },
  "cron": async ({ sim, device, side }) => {
    let hasRun = false;
    await using _job = device.cron(`cron-${side}`, "* * * * * *", () => hasRun = true);
    return await happens(sim, () => hasRun, 3000);
  },
  "memory": async ({ device, side }) => {
    await using region = await device.memory(`region-${side}`, { bytes: 65_536 });
    return region !== undefined;
  },
};

/** What `deviceRule` grants in no form. */
const closedOperations: Record<string, (trial: Trial) => Promise<unknown>> = {
  "table: count": ({ device }) => device.table(settings).count(),
  "sessions": ({ device }) => first(device.sessions(room).list()),
  "workflows": ({ device }) => first(device.workflows(orders.yes).list("running")),
  "queue: list": ({ device }) => first(device.queue(reports.yes).list("waiting")),
  "queue: pause": ({ device }) => device.queue(reports.yes).pause(),
  "queue: resume": ({ device }) => device.queue(reports.yes).resume(),
  "queue: retryMany": ({ device }) => device.queue(reports.yes).retryMany({ state: "failed" }),
  "workflow: retry": ({ device }) => device.workflow(orders.yes, "device/1").retry().then(() => {}),
  "store: routing rules": async ({ sim, hub, device }) => {
    const open = (node: Node) => node.store("mycnet.routing", z.unknown(), { tier: "latent" });
    await open(device).set("a", 1);
    return await happens(sim, () => open(hub.node).get("a"));
  },
};

/** What an operator asks `mycnet policy check` about an operation: the action, its name and its kind. */
const questions: Record<string, string> = {
  "client": "call desk-SIDE/yes service",
  "client: a method": "call desk-yes/SIDE service",
  "client: a stream": "call desk-SIDE/follow service",
  "client: a gateway's user": "gateway desk-SIDE",
  "serve": "serve meter-SIDE",
  "table": "call settings/put:KEY table",
  "table: get": "call settings/get:KEY table",
  "table: getMany": "call settings/getMany:KEY table",
  "table: count": "call settings/count table",
  "table: what update returns": "call catalog-no/get:KEY table",
  "session": "call room/say:KEY session",
  "session: subscribe": "call room/subscribe:KEY session",
  "sessions": "call room/list session",
  "transaction": "call room/say:KEY session",
  "transaction: a job": "call report-no/add:KEY/4 queue",
  "host": "host catalog-SIDE",
  "queue": "call report-SIDE/add queue",
  "queue: addMany": "call report-no/addMany:KEY/many queue",
  "queue: a job": "call report-no/result:KEY/1 queue",
  "queue: get": "call report-no/get:KEY/1 queue",
  "queue: replace": "call report-yes/cancel:KEY/1 queue",
  "queue: list": "call report-yes/list queue",
  "queue: pause": "call report-yes/pause queue",
  "queue: resume": "call report-yes/resume queue",
  "queue: retryMany": "call report-yes/retryMany queue",
  "work": "work chore-SIDE",
  "workflow": "call order-SIDE/execute:device/1 workflow",
  "workflow: a run": "call order-yes/execute:KEY/2 workflow",
  "workflow: retry": "call order-yes/retry:device/1 workflow",
  "workflows": "call order-yes/list workflow",
  "publish": "publish reading.site.KEY",
  "subscribe": "subscribe command.KEY",
  "send": "send custom.SIDE.plain",
  "send: high": "send custom.SIDE.high",
  "send: guaranteed": "send custom.SIDE.guaranteed",
  "broadcast": "send custom.SIDE.broadcast",
  "request": "send custom.SIDE",
  "scatter": "send custom.SIDE",
  "quorum": "send custom.SIDE",
  "get: a byte stream": "send bulk.data/SIDE",
  "store": "store state/write:KEY/a",
  "store: get": "store state/read:KEY/a",
  "store: latent": "store latent-SIDE/write:a",
  "store: routing rules": "store mycnet.routing/write:a",
  "lock": "lock lock-SIDE",
  "elect": "lock election-SIDE",
  "cron": "lock cron-SIDE",
  "memory": "hold region-SIDE",
};

/** Returns the verdict of `mycnet policy check`, if there is a question for the operation. */
function checked(name: string, side: Side, key: string, isConfined: boolean): boolean | undefined {
  if (questions[name] === undefined) return undefined;
  const [act, text, kind] = questions[name].replace("SIDE", side).replace("KEY", key).split(" ");
  const node = { type: "rhizomorph", id: "device", tags: { role: isConfined ? "meter" : "" } };
  return judge(isConfined ? policy : policyWithExtras, node, act, text, kind).allowed;
}

/** Methods that reach other nodes only by the requests of another one. */
const sameRequests = {
  follow: "sessions",
  serveTopic: "serve",
  hostRegion: "memory",
  loadRegion: "memory",
  saveRegion: "memory",
  presence: "store: latent",
};

/** Members that act on this node alone, or show what every member can see. */
const localMembers = `
  constructor self id addresses adminAddress gatewayAddress gossipAddress membership ready draining
  leaving supervised restarting closed with participant use route members services health metrics
  events plugins reconfigure fetchAdmin start drain beforeStop restart stop handle messages log
  endMessages`.trim().split(/\s+/);

async function succeeds(operation: Operation, trial: Trial): Promise<boolean | string> {
  try {
    return await operation(trial) !== false;
  } catch (error) {
    return codeOf(error) === "permission_denied" ? false : String(error);
  }
}

/** Returns the operations whose outcome is not the expected one. */
async function surprises(
  cluster: Pick<Trial, "sim" | "hub" | "device">,
  isConfined: boolean,
): Promise<string[]> {
  const found: string[] = [];
  const attempt = async (name: string, operation: Operation, side: Side, expected: boolean) => {
    const key = side === "yes" ? "device" : "device-2";
    const outcome = await succeeds(operation, { ...cluster, side, key });
    if (outcome !== expected) found.push(`${name} (${side}): ${outcome}`);
    const verdict = checked(name, side, key, isConfined) ?? expected;
    if (verdict !== expected) found.push(`policy check of ${name} (${side}): ${verdict}`);
  };
  for (const [name, operation] of Object.entries(operations)) {
    for (const side of sides) await attempt(name, operation, side, side === "yes" || !isConfined);
  }
  for (const [name, operation] of Object.entries(closedOperations)) {
    await attempt(name, operation, "no", !isConfined);
  }
  return found;
}

/** Returns the frames that need a rule, and that the hub takes from a device nevertheless. */
async function admittedFrames(device: Node): Promise<string[]> {
  const link = await device.get(peers).connect("hub");
  const admitted: string[] = [];
  for (const [name, access] of Object.entries(frameAccess)) {
    if (access !== "named") continue;
    const code = await new Promise((resolve) => {
      const ignored = { item() {}, end() {}, writable() {}, response: resolve, failure: resolve };
      const handlers = { ...ignored, closed: (it: { code: string }) => resolve(it.code) };
      link.open(messageTypes[name as "custom"], { route: "other" }, bytes, false, handlers);
    });
    if (code !== "permission_denied") admitted.push(name);
  }
  return admitted;
}

Deno.test("every method of a node, kind of rule and frame type is covered", () => {
  const tried = Object.keys({ ...operations, ...closedOperations }).map((it) => it.split(":")[0]);
  const known = new Set([...tried, ...Object.keys(sameRequests), ...localMembers]);
  const members = [Node.prototype, Object.getPrototypeOf(Node.prototype)]
    .flatMap(Object.getOwnPropertyNames);
  assert.deepEqual(members.filter((it) => !known.has(it)), [], "add these to `operations`");
  const asked = Object.keys(questions).map((it) => it.split(":")[0]);
  assert.deepEqual(tried.filter((it) => !asked.includes(it)), [], "add these to `questions`");

  const schema = z.toJSONSchema(policyConfig, { io: "input" }) as never as {
    properties: { allow: { items: { properties: object } } };
  };
  const keys = Object.keys(schema.properties.allow.items.properties);
  assert.deepEqual(keys.filter((it) => !(it in deviceRule)), ["types", "nodes"]);

  const frames = Object.keys(messageTypes).filter((it) => !it.startsWith("link."));
  assert.deepEqual(Object.keys(frameAccess).sort(), frames.sort());
});

extendedScenario(
  "a confined device does exactly what is granted, through its link",
  once,
  async (sim) => {
    const hub = await startHub(sim, policy);
    const device = await startDevice(sim);
    await sim.run(1000);
    assert.deepEqual(await surprises({ sim, hub, device }, true), []);
    assert.deepEqual(await admittedFrames(device), []);
  },
);

extendedScenario(
  "a confined device does exactly what is granted, through a relay",
  once,
  async (sim) => {
    const hub = await startHub(sim, policy);
    await start(sim, "gate", { node: { type: "rhizomorph" }, plugins: { policy } as never });
    const office = await start(sim, "office", { node: { type: "rhizomorph" } });
    office.handle("custom.yes", () => bytes);
    sim.network.machine("device");
    sim.network.partition([["device"], ["hub", "office"]]);
    const device = await startDevice(sim);
    await sim.run(1000);
    await device.get(peers).connect("relay://hub@gate");
    assert.deepEqual(await surprises({ sim, hub, device }, true), []);
    assert.deepEqual(await admittedFrames(device), []);
    assert.deepEqual(
      [...new Set(hub.node.get(peers).links().map(({ peer, info }) => `${peer.id}@${info.via}`))]
        .filter((it) => it.startsWith("device")),
      ["device@gate"],
    );
    await assert.rejects(
      device.get(peers).connect("relay://office@gate"),
      /add "relay": \["office"\]/,
    );
  },
);

extendedScenario("a device without the rule's tag keeps the defaults", once, async (sim) => {
  const hub = await startHub(sim, policyWithExtras);
  const device = await startDevice(sim, "device", "other");
  await sim.run(1000);
  assert.deepEqual(await surprises({ sim, hub, device }, false), []);
});
