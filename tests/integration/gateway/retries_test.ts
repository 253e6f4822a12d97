// A retry is the same call, and another user's call is not.
import { client, queue, sessions, workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineQueue, defineService, defineSession, defineWorkflow } from "../../../mod.ts";
import { problem, problemResponse } from "../../../plugins/shared/http/problem.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";

const methods = { add: { input: z.void(), output: z.int() } };
const till = defineService("till", { version: 1, methods });
const state = z.object({ items: z.int() });
const cart = defineSession("cart", { version: 1, shards: 1, state, methods });
const signals = { note: z.int(), done: z.int() };
const order = defineWorkflow("order", { version: 1, shards: 1, input: z.int(), signals });
const input = z.unknown();
const unkept = defineQueue("unkept", { version: 1, input, keep: { age: "1ms" } });
const forgetful = defineQueue("forgetful", { version: 1, input, deduplicateFor: 0 });
const services = ["till", "cart", "order", "unkept", "forgetful"];

const jwt = (claims: object) => `e30.${btoa(JSON.stringify(claims)).replaceAll("=", "")}.x`;
const north = jwt({ sub: "ada", tenant: "north", exp: 1, jti: "a" });
const refreshed = jwt({ tenant: "north", sub: "ada", exp: 2, jti: "b" });
const south = jwt({ sub: "ada", tenant: "south", exp: 1, jti: "a" });
const bob = jwt({ sub: "bob", tenant: "north", exp: 1, jti: "a" });
const otherClaims = { code: "invalid_argument", message: /different claims/ };

async function start() {
  const config = { bindAddress: "127.0.0.1:0", services, anonymous: services, proxies: 1 };
  const cluster = await createTestCluster(1, {
    node: () => ({ plugins: { "public-gateway": config } }),
  });
  const [node] = cluster.nodes;
  const gateway = node.get(publicGateway);
  gateway.use(({ headers }) => {
    if (!headers.has("authorization")) return undefined;
    const { sub, ...claims } = JSON.parse(atob(headers.get("authorization").split(".")[1]));
    return { name: sub, claims };
  });
  let sold = 0;
  node.serve(till, { add: () => ++sold }, { authorize: () => true });
  const hosted = [
    node.host(cart, { create: () => ({ items: 0 }), add: (_, { state }) => ++state.items }, {
      authorize: () => true,
    }),
    node.host(order, async (_, run) => void await run.signal("done"), { authorize: () => true }),
    ...[unkept, forgetful].map((it) => node.work(it, () => {}, { authorize: () => true })),
  ];
  await Promise.all(hosted.map((it) => it.whenReady()));
  const url = (name: string) => `${gateway.address}/services/${name}`;
  return { node, url, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

/** Returns a `fetch` that loses its first answer, and has a new address for each request. */
function roaming(meanwhile = async (_answer) => {}) {
  let requests = 0;
  return async (url, init) => {
    requests++;
    init.headers.set("x-forwarded-for", `192.0.2.${requests}`);
    const response = await fetch(url, init);
    if (requests > 1) return response;
    await meanwhile(await response.json());
    throw new TypeError("the network has changed");
  };
}

Deno.test("an idempotency key belongs to one user", async (t) => {
  await using it = await start();
  const keyed = { idempotencyKey: "january" };
  const tillOf = (options) => client(it.url("till"), options);
  const cartOf = (options) => sessions(it.url("cart"), options)("shared");

  for (const clientOf of [tillOf, cartOf]) {
    await t.step(`${clientOf.name}: claims count, apart from a token's times and id`, async () => {
      const add = (token) => clientOf({ token }).add(undefined, keyed);
      assert.deepEqual([await add(north), await add(refreshed)], [1, 1]);
      await assert.rejects(add(south), otherClaims);
      assert.equal(await add(bob), 2);
    });
    await t.step(
      `${clientOf.name}: a guest's key is random, and holds at any address`,
      async () => {
        const add = (host, idempotencyKey) =>
          clientOf({ headers: { "x-forwarded-for": `192.0.2.${host}` } })
            .add(undefined, { idempotencyKey });
        const random = `random-${crypto.randomUUID()}`;
        assert.equal(await add(1, random), await add(2, random));
        await assert.rejects(add(1, "random-1"), { code: "invalid_argument" });
      },
    );
  }
  await t.step("a server compares the claims too, for a gateway that has no answer", async () => {
    const add = (tenant) =>
      it.node.client(till)
        .add(undefined, {
          ...keyed,
          metadata: { client: "ada", "client.tenant": tenant, "request.id": "1" },
        });
    assert.equal(await add("north"), await add("north"));
    await assert.rejects(add("south"), otherClaims);
  });
  await t.step("a program's own metadata holds no claims", async () => {
    for (const { add } of [it.node.client(till), it.node.session(cart, "own")]) {
      const repeat = (metadata) => add(undefined, { idempotencyKey: "own", metadata });
      const first = await repeat({ client: "ios", "client.address": "a" });
      assert.equal(await repeat({ client: "ios", "client.address": "b" }), first);
      assert.equal(await repeat({}), first);
    }
  });
  await t.step("a run compares the claims of a signal", async () => {
    const run = (token) => workflows(it.url("order"), { token })("one");
    await run(north).start(1);
    await run(north).signal("note", 1, keyed);
    await run(refreshed).signal("note", 1, keyed);
    await assert.rejects(run(south).signal("note", 1, keyed), otherClaims);
  });
  await t.step("a guest who changes networks changes a session once", async () => {
    assert.equal(await sessions(it.url("cart"), { fetch: roaming() })("guest").add(), 1);
  });
});

Deno.test("a job is added once, and swallows nobody else's", async (t) => {
  await using it = await start();
  for (const [definition, delay] of [[forgetful, "1h"], [unkept, undefined]]) {
    await t.step(delay ? "while it waits" : "when only its id is left", async () => {
      const add = (token, input, key) =>
        queue(it.url(definition.name), { token }).add(input, { id: "january", delay, key });
      await add(north, { a: 1, b: 2 });
      const stored = () => it.node.queue(definition).get("january");
      if (!delay) await waitFor("the job to go", stored, (job) => job === undefined);
      assert.ok((await add(refreshed, "other")).duplicate);
      assert.ok((await add(bob, { b: 2, a: 1 })).duplicate);
      await assert.rejects(add(bob, "other"), { code: "conflict" });
      await assert.rejects(add(bob, { a: 1, b: 2 }, "bob"), { code: "conflict" });
      await assert.rejects(add(south, "other"), { code: "conflict" });
    });
  }
  await t.step("a retry adds nothing after the queue has forgotten the id", async () => {
    const jobs = it.node.queue(forgetful);
    for (const id of [undefined, "chosen"]) {
      const fetch = roaming(async (added) => {
        await jobs.result(added.id);
        await jobs.delete(added.id);
      });
      const added = await queue(it.url("forgetful"), { fetch }).add(1, { id });
      assert.equal(added.duplicate, false);
      assert.equal(await jobs.get(added.id), undefined);
    }
  });
});

Deno.test("a retry keeps its first token, unless that JWT was refreshed", async () => {
  const calls = [
    (options) => client("", options).add(),
    (options) => sessions("", options)("key").add(),
    (options) => queue("", { ...options, attempts: 1 }).add(1),
  ];
  const cases = [
    [north, refreshed, refreshed],
    [north, bob, north],
    [north, south, north],
    ["opaque", "another", "opaque"],
    [undefined, bob, undefined],
  ];
  async function check(call, [first, next, expected]) {
    const sent = [];
    const fetch = (_url, { headers }) => {
      sent.push(headers.get("authorization")?.slice("Bearer ".length));
      return Promise.resolve(Response.json({}, { status: sent.length === 1 ? 429 : 200 }));
    };
    await call({ fetch, token: () => sent.length === 0 ? first : next });
    assert.deepEqual(sent, [first, expected]);
  }
  await Promise.all(calls.flatMap((call) => cases.map((it) => check(call, it))));
});

Deno.test("a retry whose first token has expired takes the new one, but not another user's", async () => {
  const withNonce = jwt({ sub: "ada", tenant: "north", nonce: "2" });
  const cases = [
    { tokens: ["opaque", "rotated"], expected: "Bearer rotated" },
    { tokens: [north, withNonce], expected: `Bearer ${withNonce}` },
    { tokens: [north, bob] },
    { tokens: ["opaque", "", "of the next user"] },
    { tokens: ["opaque", "rotated"], mayHaveRun: true },
  ];
  await Promise.all(cases.map(async ({ tokens, expected, mayHaveRun = false }) => {
    let requests = 0;
    const fetch = (_url, { headers }) => {
      requests++;
      if (requests < tokens.length) throw new TypeError("offline");
      const sent = headers.get("authorization");
      if (sent !== `Bearer ${tokens[0]}`) return Response.json(sent);
      return problemResponse({ ...problem("unauthenticated", "expired"), mayHaveRun });
    };
    const token = () => tokens[requests] ?? tokens.at(-1);
    const answer = sessions("", { fetch, token, attempts: tokens.length })("key").add();
    assert.equal(await answer.catch((error) => error.code), expected ?? "unauthenticated");
  }));
});

Deno.test("a device that has slept does not repeat an add that its queue has forgotten", async () => {
  const { now } = Date;
  using _restore = { [Symbol.dispose]: () => Date.now = now };
  let requests = 0;
  const { add } = queue("", {
    attempts: 1,
    token() {
      if (requests > 0) Date.now = () => now() + 15 * 60_000;
      return north;
    },
    fetch() {
      requests++;
      return Promise.reject(new TypeError("offline"));
    },
  });
  await assert.rejects(add(1), { code: "deadline_exceeded", mayHaveRun: true });
  assert.equal(requests, 1);
});
