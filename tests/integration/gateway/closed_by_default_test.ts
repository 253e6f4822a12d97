// One of each kind behind a gateway with the shortest configuration, over HTTP and a WebSocket.
import { client, queue, sessions, workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
} from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { createTestCluster } from "../../../testing.ts";
import { patienceMs } from "../../harness/wait.ts";

const read = { input: z.void(), output: z.string() };
const desk = defineService("desk", {
  version: 1,
  methods: { read, feed: { input: z.void(), stream: z.string() } },
});
const room = defineSession("room", {
  version: 1,
  shards: 1,
  state: z.null(),
  events: z.string(),
  methods: { read, say: { input: z.string(), output: z.void() } },
});
const note = defineTable("note", { state: z.object({ text: z.string() }), shards: 1 });
const order = defineWorkflow("order", {
  version: 1,
  shards: 1,
  input: z.null(),
  signals: { go: z.null() },
  events: z.string(),
});
const mails = defineQueue("mails", { version: 1, input: z.null() });
const services = ["desk", "room", "note", "order", "mails"];

const deskHandlers = {
  read: () => "secret",
  async *feed(_, { signal }) {
    yield "secret";
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
  },
};

async function orderBody(_, run) {
  run.emit("secret");
  await run.sleep("long", "1d");
}

/** Publishes all five. Users sign in with a token that the application looks up. */
async function publish(options: object, config: object = {}) {
  const gateway = { bindAddress: "127.0.0.1:0", services, ...config };
  const cluster = await createTestCluster(1, {
    node: () => ({ log() {}, plugins: { "public-gateway": gateway } }),
  });
  const [node] = cluster.nodes;
  const signedIn = new Set(["ada", "bob"]);
  node.get(publicGateway).use(({ headers }) => {
    const name = headers.get("authorization")?.slice("Bearer ".length);
    return signedIn.has(name) ? { name } : undefined;
  });
  const say = (text, { publish }) => publish(text);
  await Promise.all([
    node.serve(desk, deskHandlers, options),
    node.host(room, { create: () => null, read: () => "secret", say }, options),
    node.host(note, {}, options),
    node.host(order, orderBody, options),
    node.work(mails, () => {}, options),
  ].map((it) => it.whenReady({ timeout: patienceMs })));
  await node.session(room, "ada").say("secret");
  await node.table(note).put("ada", { text: "secret" });
  await node.workflow(order, "ada").start(null);
  return {
    node,
    signedIn,
    base: `${node.get(publicGateway).address}/services`,
    change: (fields: object) =>
      node.reconfigure({ plugins: { "public-gateway": { ...gateway, ...fields } } }),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

/** Returns a function for each stream of Ada's data. */
function streamsOf(base: string, token: string | undefined, webSocket: boolean) {
  const options = { token, webSocket, attempts: 1 };
  return {
    service: () => client(`${base}/desk`, options).feed(),
    session: () => sessions(`${base}/room`, options)("ada").subscribe({ after: 0 }),
    workflow: () => sessions(`${base}/order`, options)("ada").subscribe({ after: 0 }),
  };
}

/** Makes every kind of request for Ada's data, and returns the distinct outcomes. */
async function outcomesOf(base: string, token: string | undefined): Promise<string[]> {
  const options = { token, attempts: 1 };
  const first = async (open) => {
    for await (const item of open()) return item;
  };
  const streams = [false, true].flatMap((it) => Object.values(streamsOf(base, token, it)));
  const requests = [
    client(`${base}/desk`, options).read(),
    sessions(`${base}/room`, options)("ada").read(),
    sessions(`${base}/note`, options)("ada").get(),
    sessions(`${base}/note`, options)("ada").put({ text: "changed" }),
    workflows(`${base}/order`, options)("ada").signal("go", null),
    queue(`${base}/mails`, options).add(null),
    ...streams.map(first),
  ];
  const outcomes = requests.map((it) => it.then(() => "answered", (error) => error.code ?? error));
  return [...new Set(await Promise.all(outcomes))].sort();
}

async function listed(base: string, token: string) {
  const response = await fetch(base, { headers: { authorization: `Bearer ${token}` } });
  const { services } = await response.json();
  return services.flatMap(({ name, methods }) => methods.map((it) => `${name}/${it.name}`));
}

const onlyAda = { authorize: ({ client }) => client.name === "ada" };

Deno.test("without authorize, nobody gets anything, and the node names what is closed", async () => {
  await using it = await publish({});
  assert.deepEqual(await outcomesOf(it.base, undefined), ["unauthenticated"]);
  assert.deepEqual(await outcomesOf(it.base, "bob"), ["not_found", "unavailable"]);
  assert.deepEqual(await listed(it.base, "bob"), []);
  assert.match(it.node.health().reasons.join(), /"desk", "note", "order", "room"/);
  assert.deepEqual(await it.node.table(note).get("ada"), { text: "secret" });
});

Deno.test("with a rule, an anonymous user, another user and a signed-out user get nothing", async () => {
  await using it = await publish(onlyAda);
  assert.deepEqual(await outcomesOf(it.base, "ada"), ["answered"]);
  assert.deepEqual(await outcomesOf(it.base, undefined), ["unauthenticated"]);
  assert.deepEqual(await outcomesOf(it.base, "bob"), ["permission_denied"]);
  it.signedIn.delete("ada");
  assert.deepEqual(await outcomesOf(it.base, "ada"), ["unauthenticated"]);
});

Deno.test("signing out ends every kind of stream, over HTTP and a WebSocket", async () => {
  await using it = await publish(onlyAda, { recheckInterval: 200 });
  const streams = [false, true].flatMap((over) => Object.values(streamsOf(it.base, "ada", over)))
    .map((open) => open()[Symbol.asyncIterator]());
  for (const stream of streams) assert.equal((await stream.next()).done, false);
  it.signedIn.delete("ada");
  await Promise.all(streams.map((it) => assert.rejects(it.next(), { code: "unauthenticated" })));
});

Deno.test("anonymous opens a service's method without a rule, and nothing else", async () => {
  await using it = await publish({}, { anonymous: ["desk/feed", "room", "note", "order"] });
  assert.deepEqual(await listed(it.base, "bob"), ["desk/feed"]);
  const options = { token: "bob", attempts: 1 };
  const closed = { code: "unavailable", message: /has an `authorize` function/ };
  await assert.rejects(client(`${it.base}/desk`, options).read(), closed);
  await assert.rejects(sessions(`${it.base}/room`, { attempts: 1 })("ada").read(), closed);
  await assert.rejects(sessions(`${it.base}/note`, { attempts: 1 })("ada").get(), closed);

  const feeds = [undefined, "bob"].map((token) =>
    streamsOf(it.base, token, false).service()[Symbol.asyncIterator]()
  );
  for (const feed of feeds) assert.equal((await feed.next()).value, "secret");
  await it.change({ anonymous: [] });
  await Promise.all([
    assert.rejects(feeds[0].next(), { code: "unauthenticated" }),
    assert.rejects(feeds[1].next(), { code: "unavailable" }),
  ]);
});

Deno.test("an authorize among the handlers is an error", async () => {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  const misplaced = { code: "invalid_argument", message: /`authorize` is among the handlers/ };
  const roomHandlers = { create: () => null, read: () => "", say() {} };
  assert.throws(() => node.serve(desk, { ...deskHandlers, ...onlyAda }), misplaced);
  assert.throws(() => node.host(room, { ...roomHandlers, ...onlyAda }), misplaced);
  assert.throws(() => node.host(note, onlyAda), misplaced);
  const cards = defineService("cards", { version: 1, methods: { authorize: read } });
  node.serve(cards, { authorize: () => "a method" });
  assert.equal(await node.client(cards).authorize(), "a method");
});
