// What a page's streams and calls outlast, and how they report missed events.
import assert from "node:assert/strict";
import { z } from "zod";
import { client, sessions, topic } from "../../../client/mod.ts";
import { defineService, defineSession, defineTopic } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once, sleep } from "../workflows/fixture.ts";
import { base, gatewayFor, PageNetwork } from "./page_network.ts";

const list = { input: z.void(), stream: z.string() };
const desk = defineService("desk", {
  version: 1,
  methods: {
    list: { ...list, endless: true, idempotent: true },
    charge: list,
    who: { input: z.void(), output: z.string() },
    store: { input: z.void(), upload: z.instanceof(Uint8Array), output: z.int() },
  },
});
const task = defineSession("task", {
  version: 1,
  shards: 1,
  state: z.int(),
  events: z.int(),
  methods: {
    print: { input: z.int(), output: z.void() },
    remove: { input: z.void(), output: z.void() },
  },
});

async function start(sim) {
  const gateway = { ...gatewayFor(["desk", "task"]), recheckInterval: "1s" };
  const plugins = { file: {}, raft: { bootstrap: true }, "public-gateway": gateway };
  const { value: node } = await sim.node("a", simulatedNode({ plugins }));
  const valid = new Set(["old"]);
  node.get(publicGateway).use(({ headers }) => {
    const token = headers.get("authorization")?.slice("Bearer ".length);
    return valid.has(token) ? { name: token } : undefined;
  });
  async function* items(_, { client, signal }) {
    yield client.name;
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
  }
  const open = { authorize: () => true };
  node.serve(desk, {
    list: items,
    charge: items,
    who: (_, { client }) => client.name,
    store: async (_, { upload }) => (await Array.fromAsync(upload)).length,
  }, open);
  await node.host(task, {
    create: () => 0,
    print(lines, context) {
      for (let line = 0; line < lines; line++) context.publish(++context.state);
    },
    remove: (_, context) => context.delete(),
  }, open).whenReady();
  const network = new PageNetwork(() => node);
  const deskAs = (options) =>
    client<typeof desk>(`${base}/desk`, { fetch: network.fetch, ...options });
  const tasks = sessions<typeof task>(`${base}/task`, { fetch: network.fetch });
  return { node, valid, network, deskAs, tasks };
}

function follow(items: AsyncIterable<unknown>) {
  const view = { items: [], error: undefined };
  (async () => {
    for await (const it of items) view.items.push(it.value ?? it);
  })().catch((error) => view.error = error);
  return view;
}

scenario(
  "a stream outlasts a slow refresh of its token, but not a lasting 401",
  once,
  async (sim) => {
    const { valid, deskAs } = await start(sim);
    let token = "old";
    const page = deskAs({ token: () => token });
    const older = follow(page.list());
    await sim.run(2000);
    valid.clear();
    const newer = follow(page.list());
    await sim.run(15_000);
    valid.add(token = "new");
    await sim.run(6000);
    assert.deepEqual([older.items, newer.items], [["old", "new"], ["new"]]);
    valid.clear();
    await sim.run(30_000);
    assert.deepEqual([older.error?.code, newer.error?.code], [
      "unauthenticated",
      "unauthenticated",
    ]);
  },
);

scenario("a call that gets a 401 asks once for a fresh token of its user", once, async (sim) => {
  const { valid, deskAs } = await start(sim);
  const jwtOf = (claims: object) => `a.${btoa(JSON.stringify(claims))}.c`;
  const ada = jwtOf({ sub: "ada", exp: 2 });
  const bob = jwtOf({ sub: "bob", exp: 2 });
  valid.add(ada).add(bob);
  let refreshes = 0;
  const refreshingTo = (fresh: string) =>
    deskAs({
      token: (request) => request?.isRefused ? (refreshes++, fresh) : jwtOf({ sub: "ada", exp: 1 }),
    });
  assert.equal(await refreshingTo(ada).who(), ada);
  await assert.rejects(refreshingTo(bob).who(), { code: "unauthenticated" });
  await assert.rejects(refreshingTo(jwtOf({ sub: "ada", exp: 0 })).who(), {
    code: "unauthenticated",
  });
  assert.equal(refreshes, 3);
});

scenario(
  "a stream that opens offline or on a dead connection has all its attempts",
  once,
  async (sim) => {
    const { network, deskAs } = await start(sim);
    const options = { token: "old", attempts: Infinity };
    let isDead = true;
    const silence = (signal) =>
      new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
    const fetch = (url, init) => isDead ? silence(init.signal) : network.fetch(url, init);
    network.goOffline();
    const offline = follow(deskAs(options).list());
    const dead = follow(deskAs({ ...options, fetch }).list());
    const impatient = follow(deskAs({ token: "old" }).list());
    const unsafe = follow(deskAs(options).charge());
    await sim.run(120_000);
    isDead = false;
    network.goOnline();
    await sim.run(40_000);
    assert.deepEqual([offline.items, dead.items], [["old"], ["old"]]);
    assert.equal(impatient.error?.code, "unreachable");
    assert.deepEqual([unsafe.items, unsafe.error?.mayHaveRun], [[], true]);
  },
);

scenario(
  "a subscriber of a new session gets every event, or is told of a gap",
  once,
  async (sim) => {
    const { node, network, tasks } = await start(sim);
    // Later sessions then number their events from above 0.
    await node.session(task, "earlier").print(5);
    await node.session(task, "earlier").remove();
    const gaps = [];
    const few = follow(tasks("few").subscribe());
    const many = follow(tasks("many").subscribe());
    const told = follow(tasks("many").subscribe({}, { onGap: () => gaps.push(told.items.length) }));
    await sim.run(1000);
    network.goOffline();
    await node.session(task, "few").print(3);
    for (let call = 0; call < 30; call++) await node.session(task, "many").print(10);
    network.goOnline();
    await sim.run(10_000);
    assert.deepEqual(few, { items: [1, 2, 3], error: undefined });
    assert.deepEqual([many.items, many.error?.problem.reason], [[], "events_missed"]);
    assert.deepEqual([gaps, told.items.at(-1), told.error], [[0], 300, undefined]);

    network.goOffline();
    for (let call = 0; call < 30; call++) await node.session(task, "many").print(10);
    network.goOnline();
    await sim.run(10_000);
    assert.deepEqual([gaps.length, told.items.at(-1), told.error], [2, 600, undefined]);
  },
);

scenario("an EventSource that has got no event yet is told of a gap too", once, async (sim) => {
  const { node, network } = await start(sim);
  const open = async (key, query, headers = {}) => {
    const response = await network.fetch(`${base}/task/subscribe?key=${key}${query}`, { headers });
    if (!response.ok) return (await response.json()).reason;
    await response.body.cancel();
    return "open";
  };
  await node.session(task, "few").print(3);
  for (let call = 0; call < 30; call++) await node.session(task, "many").print(10);
  const resumed = { "last-event-id": "0" };
  for (const query of ["", "&after=0"]) {
    assert.equal(await open("none", query, resumed), "open");
    assert.equal(await open("few", query, resumed), "open");
    assert.equal(await open("many", query, resumed), "events_missed");
    assert.equal(await open("many", query), "open");
  }
});

scenario(
  "a topic is live only once a distant publisher sends to it",
  { ...once, network: { delay: { kind: "constant", ms: 150 } } },
  async (sim) => {
    const price = defineTopic("price", z.int());
    const { value: server } = await sim.node(
      "a",
      simulatedNode({ plugins: { "public-gateway": gatewayFor(["price"]) } }),
    );
    const { value: publisher } = await sim.node(
      "b",
      simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } }),
    );
    server.serveTopic(price, { authorize: () => true });
    await sim.run(10_000);
    await publisher.publish(price, {}, 0);
    await sim.run(5000);
    const network = new PageNetwork(() => server);
    let status;
    const options = { onStatus: (it) => status = it, onGap() {} };
    const view = follow(topic(`${base}/price`, { fetch: network.fetch }).subscribe({}, options));
    for (const value of [1, 2]) {
      await sim.until(() => status === "live");
      await publisher.publish(price, {}, value);
      await sim.run(2000);
      network.goOffline();
      await sim.run(2000);
      network.goOnline();
    }
    assert.deepEqual(view, { items: [1, 2], error: undefined });
  },
);

scenario("a node that was cut off from a new session learns of its gap", once, async (sim) => {
  const { node } = await start(sim);
  const plugins = {
    static: { seeds: ["a:7000"] },
    raft: {},
    "public-gateway": gatewayFor(["task"]),
  };
  const { value: worker } = await sim.node(
    "b",
    simulatedNode({ node: { type: "rhizomorph" }, plugins }),
  );
  await sim.run(5000);
  const { fetch } = new PageNetwork(() => worker);
  const views = [worker.session(task, "t"), sessions(`${base}/task`, { fetch })("t")]
    .map((it) => follow(it.subscribe()));
  await sim.run(1000);
  sim.partition(["a"], ["b"]);
  await sim.run(60_000);
  for (let call = 0; call < 30; call++) await node.session(task, "t").print(10);
  sim.heal();
  await sim.run(60_000);
  for (const view of views) assert.deepEqual([view.items, view.error?.code], [[], "not_found"]);
});

scenario(
  "an upload fails only once it stalls, unless its caller sets a timeout",
  once,
  async (sim) => {
    const { node, deskAs } = await start(sim);
    async function* chunks(pauseMs: number) {
      for (let sent = 0; sent < 10; sent++) {
        yield new Uint8Array(10);
        await sleep(pauseMs);
      }
    }
    for (const { store } of [node.client(desk), deskAs({})]) {
      assert.equal(await store(undefined, chunks(20_000)), 10);
      const late = { code: "deadline_exceeded" };
      await assert.rejects(store(undefined, chunks(40_000)), late);
      await assert.rejects(store(undefined, chunks(1000), { timeout: "5s" }), late);
    }
  },
);

Deno.test("a proxy's refusal is reported as what it is", async () => {
  const codes = { 403: "permission_denied", 404: "unavailable", 413: "too_large" };
  for (const [status, code] of Object.entries(codes)) {
    const fetch = () => Promise.resolve(new Response("nginx", { status: Number(status) }));
    await assert.rejects(client("", { fetch }).store(null, new Blob()), {
      code,
      mayHaveRun: false,
    });
  }
});
