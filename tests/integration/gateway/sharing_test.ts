/** A gateway receives a session's events once, and each of its clients is still checked. */
import { sessions, workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import type { Middleware } from "../../../core/contracts/services.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { cart, hostCart } from "../workflows/cart.ts";

const room = defineSession("room", {
  version: 1,
  shards: 1,
  state: z.object({}),
  events: z.string(),
  methods: {
    say: { input: z.string(), output: z.void() },
    close: { input: z.void(), output: z.void() },
  },
});
const adminToken = "0123456789abcdef";

/** Returns the number of subscriptions that a node serves. */
async function subscribersAt(node: Node): Promise<number> {
  const headers = { authorization: `Bearer ${adminToken}` };
  const request = new Request("http://127.0.0.1/api/v1/sessions", { headers });
  const { types } = await (await node.fetchAdmin(request)).json();
  return types.reduce((sum: number, it: { subscribers: number }) => sum + it.subscribers, 0);
}

/** Starts a gateway whose clients are named by their token, and hosts on other nodes. */
async function start(hostCount = 1) {
  const config = { bindAddress: "127.0.0.1:0", services: ["room", "cart"], drainTimeout: 1 };
  const cluster = await createTestCluster(1 + hostCount, {
    node: (at) => ({
      plugins: {
        "admin": { listen: false, token: adminToken },
        "public-gateway": at === 0 && config,
      },
    }),
  });
  const [front, ...hosts] = cluster.nodes;
  const banned = new Set<string>();
  const asked: string[] = [];
  for (const node of hosts) {
    node.host(room, {
      create: () => ({}),
      say: (text, { publish }) => publish(text),
      close: (_, session) => session.delete(),
    }, {
      authorize({ client }) {
        asked.push(client.name);
        return !banned.has(client.name);
      },
    });
  }
  const gateway = front.get(publicGateway);
  gateway.use(({ headers }) => ({ name: headers.get("authorization")!.slice("Bearer ".length) }));
  const say = (text: string) => front.session(room, "k").say(text, { timeout: patienceMs });
  await say("first");
  const subscribers = async () => {
    const running = cluster.nodes.filter((it) => it !== front);
    return (await Promise.all(running.map(subscribersAt))).reduce((a, b) => a + b);
  };
  return {
    cluster,
    front,
    hosts,
    banned,
    asked,
    say,
    address: gateway.address,
    /** Subscribes from the first event, over the socket or with `fetch`, and reads that event. */
    async follow(token: string, options: { fetch?: typeof fetch } = {}) {
      const session = sessions<typeof room>(`${gateway.address}/services/room`, {
        webSocket: options.fetch === undefined,
        token,
        ...options,
      });
      const events = session("k").subscribe({ after: 0 })[Symbol.asyncIterator]();
      const next = async () => (await events.next()).value?.value;
      return { first: await next(), next, leave: () => events.return!() };
    },
    subscribersAre: (count: number) =>
      waitFor(`${count} subscribers`, subscribers, (it) => it === count),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

Deno.test("clients share one subscription, and a refused one gets nothing from it", async () => {
  await using it = await start();
  const passed: string[] = [];
  for (const node of [it.front, ...it.hosts]) {
    node.use(({ side, method, metadata }, next) => {
      if (method === "subscribe") passed.push(`${side} ${metadata.client}`);
      return next();
    });
  }
  it.banned.add("eve");
  const ann = await it.follow("ann");
  const others = [await it.follow("bob"), await it.follow("cy", { fetch })];
  await assert.rejects(it.follow("eve"), { code: "permission_denied" });
  await assert.rejects(it.follow("eve", { fetch }), { code: "permission_denied" });
  await it.subscribersAre(1);
  assert.deepEqual(it.asked, ["ann", "bob", "cy", "eve", "eve"]);
  const admitted = ["ann", "bob", "cy"].flatMap((name) => [`client ${name}`, `server ${name}`]);
  assert.deepEqual(passed, [...admitted, "client eve", "client eve"]);

  await ann.leave();
  await it.say("second");
  await it.front.session(room, "k").close();
  for (const { first, next } of others) {
    assert.deepEqual([first, await next(), await next()], ["first", "second", undefined]);
  }
  await it.subscribersAre(0);
});

for (const side of ["client", "server"]) {
  Deno.test(`nothing is shared where middleware on the ${side} wraps the stream`, async () => {
    await using it = await start();
    const redact: Middleware = async ({ method, metadata }, next) => {
      const events = await next();
      if (method !== "subscribe" || metadata.client.startsWith("staff")) return events;
      return (async function* () {
        for await (const event of events as AsyncIterable<object>) {
          yield "value" in event ? { ...event, value: `for ${metadata.client}` } : event;
        }
      })();
    };
    (side === "client" ? it.front : it.hosts[0]).use(redact);
    const all = [];
    for (const name of ["ann", "staff1", "bob", "staff2"]) all.push(await it.follow(name));
    await it.subscribersAre(3);
    await it.say("secret");
    const seen = await Promise.all(all.map((it) => it.next()));
    assert.deepEqual(seen, ["for ann", "secret", "for bob", "secret"]);
    for (const { leave } of all) await leave();
  });
}

Deno.test("a new owner admits each client again, and not the one that has left", async () => {
  await using it = await start(3);
  const ann = await it.follow("ann");
  const bob = await it.follow("bob");
  const cy = await it.follow("cy", { fetch });
  await ann.leave();
  const eve = await it.follow("eve"); // On the same socket, so the gateway has seen Ann leave.
  await it.subscribersAre(1);
  await it.say("second");
  assert.equal(await eve.next(), "second");
  it.banned.add("eve");
  it.asked.length = 0;
  const counts = await Promise.all(it.hosts.map(subscribersAt));
  await it.cluster.remove(it.hosts[counts.indexOf(1)]);
  await it.say("third");
  await assert.rejects(eve.next(), { code: "permission_denied" });
  for (const { next } of [bob, cy]) {
    assert.deepEqual([await next(), await next()], ["second", "third"]);
  }
  assert.deepEqual(new Set(it.asked), new Set(["bob", "cy", "eve"]));
  await it.subscribersAre(1);
  for (const { leave } of [bob, cy]) await leave();
});

Deno.test("the followers of a run share its events, and all see it end", async () => {
  await using it = await start();
  hostCart(it.hosts[0]);
  const options = { token: "ann", timeout: patienceMs };
  const run = await workflows<typeof cart>(`${it.address}/services/cart`, options)("r").start(null);
  await run.request("add", 1);
  const all = [1, 2, 3].map(() => run.subscribe()[Symbol.asyncIterator]());
  for (const updates of all) await updates.next();
  await it.subscribersAre(1);
  await run.signal("pay", null);
  for (const updates of all) {
    assert.deepEqual((await updates.next()).value.value, { type: "event", event: new Date(0) });
    assert.equal((await updates.next()).done, true);
  }
  assert.equal((await Array.fromAsync(run.subscribe())).length, 2);
});
