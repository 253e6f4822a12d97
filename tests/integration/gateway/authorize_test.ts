// `authorize` on services, session types, workflows and queues, through a public gateway.
import { client, queue, sessions, workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { services } from "../../../core/contracts/services.ts";
import {
  CallError,
  createNode,
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
} from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

const account = defineSession("account", {
  version: 1,
  shards: 2,
  state: z.object({ balance: z.int(), friend: z.string().optional() }),
  events: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    befriend: { input: z.string(), output: z.void() },
    // It is not read-only, so it waits behind this node's other calls to the key.
    friend: { input: z.void(), output: z.string().optional() },
  },
});
const accountHandlers = {
  create: () => ({ balance: 0 }),
  add(amount, { state, publish }) {
    publish(amount);
    return state.balance += amount;
  },
  befriend: (name, { state }) => void (state.friend = name),
  friend: (_, { state }) => state.friend,
};
const bank = defineService("bank", {
  version: 1,
  methods: {
    pay: { input: z.object({ to: z.string(), cents: z.int().default(1) }), output: z.int() },
  },
});
const flow = (version, input) =>
  defineWorkflow("order", { version, input, output: z.any(), signals: { go: z.null() } });
const mails = defineQueue("mails", {
  version: 1,
  attempts: 1,
  input: z.object({ from: z.string(), text: z.string().transform((it) => `${it}!`) }),
  output: z.string(),
});

const gateway = { bindAddress: "127.0.0.1:0", services: ["account", "bank", "order", "mails"] };
const denied = { code: "permission_denied", mayHaveRun: false };
const as = (user) => ({ headers: { "x-user": user }, timeout: patienceMs });

function authenticate(node) {
  node.get(publicGateway).use(({ headers }) => ({
    name: headers.get("x-user"),
    claims: { level: headers.get("x-user") === "root" ? 9 : 1, unset: undefined },
  }));
  return (name) => `${node.get(publicGateway).address}/services/${name}`;
}

/** The first node is the gateway, and the last serves. */
async function start(size = 1) {
  const cluster = await createTestCluster(size, {
    node: (at) => ({ log() {}, plugins: { "public-gateway": at === 0 && gateway } }),
  });
  const url = authenticate(cluster.nodes[0]);
  const dispose = () => cluster[Symbol.asyncDispose]();
  return {
    gateway: cluster.nodes[0],
    node: cluster.nodes.at(-1),
    url,
    [Symbol.asyncDispose]: dispose,
  };
}

for (const size of [1, 2]) {
  Deno.test(`with ${size} nodes, a rule reads its own session and spares nested calls`, async () => {
    await using it = await start(size);
    const { node, url } = it;
    await node.host(account, accountHandlers, {
      authorize: async ({ client, key }) =>
        client.name === key || client.typedClaims.level === 9 ||
        await node.session(account, key).friend() === client.name,
    }).whenReady({ timeout: patienceMs });
    node.serve(bank, {
      pay: ({ to, cents }) => node.transaction((tx) => tx.session(account, to).add(cents)),
    }, { authorize: ({ input }) => input.cents === 1 });
    const adas = (user) => sessions(url("account"), as(user))("ada");

    await assert.rejects(adas("bob").add(1), {
      ...denied,
      message: /bob may not call account\/add/,
    });
    await assert.rejects(Array.fromAsync(adas("bob").subscribe({ after: 0 })), denied);
    assert.equal(await adas("root").add(1), 1);
    assert.equal(await client(url("bank"), as("bob")).pay({ to: "ada" }), 2);
    await assert.rejects(client(url("bank"), as("bob")).pay({ to: "ada", cents: 5 }), denied);

    await adas("ada").befriend("bob");
    const sums = await Promise.all(Array.from({ length: 20 }, () => adas("bob").add(1)));
    assert.equal(Math.max(...sums), 22);
    for await (const { value } of adas("bob").subscribe({ after: 0 })) {
      assert.equal(value, 1);
      break;
    }
  });
}

Deno.test("a rule may reach its session through a service, and lets a retry get its result", async () => {
  await using it = await start();
  const { node, url } = it;
  const friends = defineService("friends", {
    version: 1,
    methods: { of: { input: z.string(), output: z.string().optional() } },
  });
  node.serve(friends, { of: (key) => node.session(account, key).friend() });
  await node.host(account, accountHandlers, {
    authorize: async ({ client, key }) =>
      (await node.client(friends).of(key) ?? key) === client.name,
  }).whenReady({ timeout: patienceMs });
  const adas = sessions(url("account"), as("ada"))("ada");
  for (const _attempt of [1, 2]) await adas.befriend("bob", { idempotencyKey: "handover" });
  await assert.rejects(adas.befriend("eve", { idempotencyKey: "other" }), denied);
  await assert.rejects(adas.add(1, { idempotencyKey: "handover" }), { code: "invalid_argument" });
  assert.equal(await node.session(account, "ada").friend(), "bob");
});

Deno.test("a rule and its handler get the same generated default, and null is no rule", async () => {
  await using it = await start();
  const pay = { input: z.string().default(() => crypto.randomUUID()), output: z.string() };
  const stamped = defineService("bank", { version: 1, methods: { pay } });
  let seen;
  const authorize = ({ input }) => Boolean(seen = input);
  const served = it.node.serve(stamped, { pay: (id) => id }, { authorize: null });
  const once = { ...as("ada"), attempts: 1 };
  await assert.rejects(client(it.url("bank"), once).pay("x"), /has an `authorize` function/);
  await served[Symbol.asyncDispose]();
  it.node.serve(stamped, { pay: (id) => id }, { authorize });
  assert.equal(await client(it.url("bank"), as("ada")).pay(), seen);
});

Deno.test("a gateway forwards nothing in its start-up, nor to a server that has lost its rule", async () => {
  const started = Promise.withResolvers();
  await using node = await createNode({
    config: false,
    log() {},
    readyAfter: started.promise,
    plugins: { "public-gateway": gateway },
  });
  const url = authenticate(node);
  const pay = async () =>
    await client(url("bank"), { ...as("ada"), attempts: 1 }).pay({ to: "bob" });
  const served = node.serve(bank, { pay: () => 1 }, { authorize: () => true });
  await assert.rejects(pay(), { code: "unavailable", message: /is starting/ });
  started.resolve();
  assert.equal(await pay(), 1);
  assert.equal(node.health().status, "healthy");

  await served[Symbol.asyncDispose]();
  node.serve(bank, { pay: () => 2 });
  await assert.rejects(pay(), { code: "unavailable", mayHaveRun: false });
  assert.match(node.health().reasons.join(), /refuses requests for "bank"/);
  await node.reconfigure({
    plugins: { "public-gateway": { ...gateway, requireAuthorize: false } },
  });
  assert.equal(await pay(), 2);
  assert.equal(node.health().status, "healthy");
});

Deno.test("the newest worker answers for a job's result, and ends its waits when it stops", async () => {
  await using it = await start(2);
  const mailsOf = (version, output) => defineQueue("mails", { version, input: z.null(), output });
  const older = mailsOf(1, z.object({ id: z.int() }));
  const newer = mailsOf(2, older.queue.output.extend({ size: z.int() }));
  const options = { authorize: () => true };
  const worker = it.node.work(newer, () => ({ id: 1, size: 2 }), options);
  const { id } = await it.node.queue(newer).add(null);
  await it.node.queue(newer).result(id);
  const mails = queue(it.url("mails"), as("ada"));
  await mails.result(id);
  await it.gateway.work(older, () => ({ id: 1 }), options).whenReady({ timeout: patienceMs });
  for (let round = 0; round < 10; round++) {
    assert.deepEqual(await mails.result(id), { id: 1, size: 2 });
  }

  const later = await mails.add(null, { delay: "1h" });
  const poll = client(it.url("mails"), { ...as("ada"), attempts: 1 }).result({ id: later.id });
  const polls = () =>
    it.node.get(services).statistics().find((it) =>
      it.method === "result" && it.service === "mails"
    );
  await waitFor("the poll", () => polls().active === 1);
  await worker[Symbol.asyncDispose]();
  assert.deepEqual(await poll, { state: "pending" });
});

Deno.test("only true allows a request, also past middleware and across a reload", async () => {
  const lines = [];
  await using node = await createNode({
    config: false,
    log: (...line) => lines.push(JSON.stringify(line)),
    plugins: { "public-gateway": gateway },
  });
  const url = authenticate(node);
  let verdict;
  node.use((call, next) => call.side === "server" ? 7 : next());
  node.serve(bank, { pay: () => 0 }, { authorize: () => verdict() });
  const pay = () => client(url("bank"), as("ada")).pay({ to: "bob" });
  for (const result of [undefined, "yes", 1, false]) {
    verdict = () => result;
    await assert.rejects(pay(), denied);
  }
  assert.equal(lines.filter((it) => /returned no boolean/.test(it)).length, 1);
  verdict = () => Promise.reject(new Error("a secret"));
  await assert.rejects(pay(), (it) => it.code === "internal" && !/secret/.test(it.message));
  verdict = () => Promise.reject(new CallError("not_found", "no such payee"));
  await assert.rejects(pay(), { code: "not_found", mayHaveRun: false });
  verdict = () => true;
  assert.equal(await pay(), 7);

  verdict = () => false;
  let isReloading = true;
  const reloaded = node.reconfigure({ plugins: { peers: { linksPerPeer: 2 } } })
    .finally(() => isReloading = false);
  while (isReloading) await assert.rejects(async () => await pay());
  await reloaded;
  await assert.rejects(pay(), denied);
});

Deno.test("a run's start is checked by its version, and its other requests by the newest", async () => {
  await using it = await start();
  const seen = [];
  const rule = (version) => ({ client, key, method, input }) => {
    seen.push([version, method, input]);
    return key === client.name;
  };
  const body = async (input, run) => (await run.signal("go"), input);
  it.node.host(flow(1, z.int()), body, { authorize: rule(1) });
  assert.throws(() => it.node.host(flow(2, z.string()), body), /need an authorize, or none/);
  await it.node.host(flow(2, z.coerce.string().trim()), body, { authorize: rule(2) })
    .whenReady({ timeout: patienceMs });
  const run = (user, id, version) => workflows(it.url("order"), { ...as(user), version })(id);
  await run("ada", "ada", 1).start(5);
  await run("bob", "bob").start(" five ");
  await run("ada", "ada").signal("go", null);
  assert.deepEqual(seen, [[1, "start", 5], [2, "start", "5"], [2, "start", "five"], [2, "signal", {
    name: "go",
    value: null,
  }]]);
  await assert.rejects(run("bob", "ada").result(), denied);
  await assert.rejects(run("bob", "eve").start("x"), denied);
  assert.equal(await run("ada", "ada").result(), 5);
});

Deno.test("a published queue adds a job once, and gives its result only to its sender", async () => {
  await using it = await start(2);
  const texts = [];
  await it.node.work(mails, ({ text }) => {
    if (text === "bad!") throw new Error("a secret");
    texts.push(text);
    return text;
  }, { authorize: ({ client, input }) => input.from === client.name }).whenReady({
    timeout: patienceMs,
  });
  let isLost = true;
  const adas = queue(it.url("mails"), {
    ...as("ada"),
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (!isLost || !response.ok) return response;
      isLost = false;
      await response.body.cancel();
      throw new TypeError("connection reset");
    },
  });
  const { id, duplicate } = await adas.add({ from: "ada", text: "hello" });
  assert.equal(duplicate, false);
  assert.equal(await adas.result(id), "hello!");
  assert.deepEqual(texts, ["hello!"]);
  await assert.rejects(queue(it.url("mails"), as("bob")).result(id), denied);
  await assert.rejects(adas.add({ from: "bob", text: "" }), denied);
  await assert.rejects(adas.add({ from: "ada" }), { code: "invalid_argument", message: /text/ });
  const text = { from: "ada", text: "bad" };
  await assert.rejects(adas.add(text, { delay: "soon" }), {
    code: "invalid_argument",
    message: /delay/,
  });
  await assert.rejects(adas.result("missing"), { code: "not_found" });
  await assert.rejects(
    adas.result((await adas.add(text)).id),
    (error) => error.code === "job_failed" && !/secret/.test(error.message),
  );
  const later = await adas.add(text, { delay: "1h" });
  await assert.rejects(adas.result(later.id, { timeout: 300 }), { code: "deadline_exceeded" });
  await it.node.queue(mails).cancel(later.id);
  await assert.rejects(adas.result(later.id), { code: "cancelled" });
});

Deno.test("a gateway warns of open keys, misspelt methods and unpublished queues", async () => {
  const lines = [];
  const listed = ["account", "order", "bank/pya", "mails"];
  await using node = await createNode({
    config: false,
    log: (...line) => lines.push(JSON.stringify(line)),
    plugins: { "public-gateway": { ...gateway, services: listed } },
  });
  const url = authenticate(node);
  node.host(flow(1, z.int()), () => {}, { authorize: () => true });
  node.host(account, accountHandlers);
  node.serve(bank, { pay: () => 0 });
  node.work(mails, () => "");
  const logged = (pattern) => lines.filter((it) => pattern.test(it));
  for (
    const it of [/has no `authorize`.*"account"/, /pya.*did you mean.*pay/, /do not publish.*mails/]
  ) {
    await waitFor(`${it}`, () => logged(it).length === 1);
  }
  assert.deepEqual(logged(/has no `authorize`.*"order"/), []);
  const added = queue(url("mails"), as("ada")).add({ from: "ada", text: "" });
  await assert.rejects(added, { code: "not_found", message: /is a queue/ });
});
