// The idempotency key of a service's call holds in the whole cluster.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  CallError,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineWorkflow,
  type Node,
  serviceError,
} from "../../../mod.ts";
import { sessions } from "../../../plugin.ts";
import type { Simulation } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep } from "../queues/fixture.ts";

const text = { input: z.string(), output: z.string() };
const bank = defineService("bank", {
  version: 1,
  methods: { pay: text, payFor: text },
  errors: { declined: z.null() },
});
const keyed = (idempotencyKey: string, more = {}) => ({ idempotencyKey, timeout: "60s", ...more });

/** One full node, two servers and two callers. An input says what its handler does. */
async function start(sim: Simulation, plugins = {}) {
  const runs: string[] = [];
  const state = { isClosed: false };
  const serve = (node: Node) =>
    node.serve(bank, {
      async pay(what) {
        const receipt = `${what} ${runs.push(what)}`;
        if (what === "slow") await sleep(5000);
        if (what === "declined") throw serviceError(bank, "declined", null);
        if (what === "bug") throw new Error("a bug");
        if (what === "outage") throw new CallError("no_quorum", "down", { mayHaveRun: true });
        if (what === "refusal") throw new CallError("conflict", "busy", { mayHaveRun: false });
        return what === "large" ? "x".repeat(300_000) : receipt;
      },
      payFor: (key) => node.client(bank).pay("nested", keyed(key)),
    }, { authorize: () => !state.isClosed });
  const cluster = await Cluster.start(sim, "a", undefined, plugins);
  const servers = [await cluster.add("s1", serve), await cluster.add("s2", serve)];
  const callers = [await cluster.add("c1"), await cluster.add("c2")];
  await sim.run(5000);
  const [first, second] = callers.map((it) => it.value.client(bank));
  const as = (name: string, gateway = 0) => asClient(callers[gateway].value, { name }).client(bank);
  return { cluster, servers, runs, state, first, second, as };
}

scenario("a key holds from any node, at any server, and after a deploy", once, async (sim) => {
  const { first, second, runs } = await start(sim);
  const key = "k".repeat(256);
  assert.equal(await first.pay("tea", keyed(key, { node: "s1" })), "tea 1");
  assert.equal(await second.pay("tea", keyed(key, { node: "s2" })), "tea 1");
  for (const name of ["s1", "s2", "a"]) await sim.restart(name);
  assert.equal(await first.pay("tea", keyed(key)), "tea 1");
  await assert.rejects(second.pay("coffee", keyed(key)), { code: "invalid_argument" });
  await assert.rejects(first.pay("tea", keyed(`${key}!`)), /1 to 256 UTF-8 bytes/);
  assert.equal(runs.length, 1);
});

scenario("a repeat waits for the first call, and learns how it has ended", once, async (sim) => {
  const { first, second, runs } = await start(sim);
  const both = [
    first.pay("slow", keyed("a", { node: "s1" })),
    second.pay("slow", keyed("a", { node: "s2" })),
  ];
  assert.deepEqual(await Promise.all(both), ["slow 1", "slow 1"]);
  for (const caller of [first, second]) {
    await assert.rejects(caller.pay("declined", keyed("b")), { errorName: "declined" });
    await assert.rejects(caller.pay("refusal", keyed("r")), { code: "conflict" });
  }
  await assert.rejects(first.pay("outage", keyed("c")), { code: "no_quorum" });
  const gone = await second.pay("outage", keyed("c")).catch((it) => it);
  assert.deepEqual([gone.code, gone.cause.code], ["answer_gone", "no_quorum"]);
  await first.pay("large", keyed("d"));
  await assert.rejects(second.pay("large", keyed("d")), { code: "answer_gone", mayHaveRun: true });
  assert.deepEqual(runs, ["slow", "declined", "refusal", "refusal", "outage", "large"]);
});

scenario("a gateway does not advise repeating a call whose answer is gone", once, async (sim) => {
  const { as } = await start(sim);
  await as("ada").pay("large", keyed("a"));
  const error = await as("ada", 1).pay("large", keyed("a")).catch((it) => it);
  assert.match(error.problem.remedy, /Query the outcome/);
});

scenario("the key of a server that has died stays used until it is freed", once, async (sim) => {
  const token = "a-token-for-this-test";
  const admin = { listen: false, token };
  const { cluster, first, second, runs, servers } = await start(sim, { admin });
  const cutOff = first.pay("slow", keyed("a", { node: "s1" })).catch((it) => it);
  await sim.until(() => runs.length === 1, 60_000);
  servers[0].crash();
  await servers[0].start();
  assert.equal((await cutOff).mayHaveRun, true);
  const error = await second.pay("slow", keyed("a")).catch((it) => it);
  assert.deepEqual([error.code, error.mayHaveRun, runs.length], ["answer_gone", true, 1]);

  assert.ok(sim.logs.some((it) => it.fields?.remedy === error.remedy), "the server logs it");
  const [, type, key] = /mycnet sessions delete (\S+) (\S+) --yes/.exec(error.remedy)!;
  const url = `http://127.0.0.1/api/v1/sessions/${type}/session?${new URLSearchParams({ key })}`;
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const deleted = await cluster.node.fetchAdmin(new Request(url, { method: "DELETE", headers }));
  assert.ok(deleted.ok, await deleted.text());
  assert.equal(await second.pay("slow", keyed("a")), "slow 2");
});

scenario("a key's server counts as lost if no gossip reports on it", once, async (sim) => {
  const { first, second, runs, servers } = await start(sim);
  const cutOff = first.pay("slow", keyed("a", { node: "s1" })).catch(() => {});
  await sim.until(() => runs.length === 1, 60_000);
  servers[0].crash();
  await cutOff;
  await sim.run(60_000);
  await assert.rejects(second.pay("slow", keyed("a")), { code: "answer_gone" });
});

scenario("the repeat of an unexpected error logs how to free its key", once, async (sim) => {
  const { first, second, runs } = await start(sim);
  for (const caller of [first, second]) await assert.rejects(caller.pay("bug", keyed("a")));
  assert.equal(runs.length, 1);
  assert.ok(sim.logs.some((it) => /sessions delete/.test(`${it.fields?.remedy}`)));
});

scenario("a key ends a day after its first call, however often it is used", once, async (sim) => {
  const { first } = await start(sim);
  assert.equal(await first.pay("tea", keyed("a")), "tea 1");
  for (const expected of ["tea 1", "tea 2"]) {
    for (const name of ["a", "s1", "s2", "c1", "c2"]) sim.clock(name).step(13 * 3_600_000);
    await sim.run(60_000);
    assert.equal(await first.pay("tea", keyed("a")), expected);
  }
});

scenario("a client's key is its own, at every gateway", once, async (sim) => {
  const { as, first, state } = await start(sim);
  assert.equal(await as("ada", 0).pay("tea", keyed("a")), "tea 1");
  assert.equal(await as("ada", 1).pay("tea", keyed("a")), "tea 1");
  assert.equal(await as("bob").pay("tea", keyed("a")), "tea 2");
  assert.equal(await first.pay("tea", keyed("a")), "tea 3");

  assert.equal(await as("ada").payFor("shared", { timeout: "60s" }), "nested 4");
  await assert.rejects(as("bob").payFor("shared", { timeout: "60s" }));

  state.isClosed = true;
  assert.equal(await as("ada", 1).pay("tea", keyed("a")), "tea 1");
  await assert.rejects(as("ada").pay("tea", keyed("new")), { code: "permission_denied" });
});

scenario("a confined node has its own keys, and claims only what it serves", once, async (sim) => {
  const allow = [
    { nodes: ["s1"], only: true, serve: ["bank"] },
    { nodes: ["c1"], only: true, call: ["bank"] },
  ];
  const { first, second, cluster } = await start(sim, { policy: { allow } });
  assert.equal(await first.pay("tea", keyed("a", { node: "s1" })), "tea 1");
  assert.equal(await first.pay("tea", keyed("a", { node: "s2" })), "tea 1");
  assert.equal(await second.pay("tea", keyed("a")), "tea 2");

  const { value: client } = await cluster.add("phone", undefined, "hyphae");
  const methods = { isClaimed: { input: z.void(), output: z.boolean() } };
  const claims = defineSession("claims", { version: 1, state: z.null(), methods });
  const row = client.get(sessions).session({ ...claims, name: "mycnet.claims" }, "bank/pay/any");
  await assert.rejects(row.isClaimed(undefined, { timeout: "30s" }), { code: "permission_denied" });
});

scenario("a node that wakes from a long sleep does not send a key again", once, async (sim) => {
  const { first, runs } = await start(sim);
  const paid = first.pay("slow", keyed("a", { node: "s1" }));
  paid.catch(() => {});
  await sim.run(1000);
  sim.clock("c1").skew(13 * 3600_000);
  sim.crash("s1");
  await sim.restart("s1");
  await assert.rejects(paid, { message: /too late to repeat/, mayHaveRun: true });
  assert.equal(runs.length, 1);
});

scenario("an operator frees the keys of a method at once", once, async (sim) => {
  const { cluster, first } = await start(sim);
  assert.equal(await first.pay("tea", keyed("a")), "tea 1");
  const claims = defineSession("claims", { version: 1, state: z.any(), methods: { text } });
  const all = cluster.node.get(sessions).all({ ...claims, name: "mycnet.claims" });
  assert.equal((await all.deleteMany({ prefix: "bank/pay/" })).changed, 1);
  assert.equal(await first.pay("tea", keyed("a")), "tea 2");
});

scenario("an operator frees only the keys of a method's failed calls", once, async (sim) => {
  const token = "a-token-for-this-test";
  const { cluster, first, runs, servers } = await start(sim, { admin: { listen: false, token } });
  const free = async (method: string, dryRun = false) => {
    const response = await cluster.node.fetchAdmin(
      new Request("http://127.0.0.1/api/v1/idempotency-keys/free", {
        method: "POST",
        headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
        body: JSON.stringify({ method, dryRun }),
      }),
    );
    return await response.json();
  };
  assert.deepEqual(await free("bank/pay"), { freed: 0 });
  const pay = (what: string, key = what, node = "s2") =>
    first.pay(what, keyed(key, { node })).catch(() => {});
  const ended = ["tea", "declined", "large", "bug", "outage"];
  for (const what of ended) await pay(what);
  const cutOff = pay("slow", "cut off", "s1");
  await sim.until(() => runs.includes("slow"), 60_000);
  servers[0].crash();
  await servers[0].start();
  await cutOff;
  const running = pay("slow", "running");
  await sim.run(500);

  assert.deepEqual(await free("bank/payFor"), { freed: 0 });
  assert.deepEqual(await free("bank/pay", true), { freed: 3 });
  assert.deepEqual(await free("bank/pay"), { freed: 3 });
  await running;
  runs.length = 0;
  for (const what of ended) await pay(what);
  for (const key of ["cut off", "running"]) await pay("slow", key);
  assert.deepEqual(runs, ["bug", "outage", "slow"]);
});

scenario(
  "a job fails while its call's answer is gone, and has no second effect",
  once,
  async (sim) => {
    const { cluster, runs } = await start(sim);
    const payments = defineQueue("payments", { version: 1, input: z.string(), output: z.string() });
    const { node } = cluster;
    node.work(payments, (what, { id }) => node.client(bank).pay(what, { idempotencyKey: id }));
    const result = async (what: string) => {
      const { id } = await node.queue(payments).add(what);
      return await node.queue(payments).result(id, { timeout: "1h" });
    };
    assert.equal(await result("slow"), "slow 1");
    await assert.rejects(result("outage"), {
      code: "job_failed",
      message: /failed with no_quorum/,
    });
    assert.deepEqual(runs, ["slow", "outage"]);
  },
);

scenario("a run whose step's answer is gone is stuck, and undoes nothing", once, async (sim) => {
  const { cluster: { node }, runs } = await start(sim);
  const order = defineWorkflow("order", { version: 1, shards: 1, input: z.null() });
  node.host(order, async (_, run) => {
    await run.step("reserve", () => {}, { undo: () => void runs.push("undo") });
    await run.step(
      "pay",
      ({ idempotencyKey }) => node.client(bank).pay("outage", { idempotencyKey }),
    );
  });
  await assert.rejects(node.workflow(order, "7").execute(null), { code: "run_stuck" });
  assert.deepEqual(runs, ["outage"]);
});

scenario("a key holds for a call that has changed nothing", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a");
  const notes = defineTable("notes", { state: z.object({ text: z.string() }) });
  node.host(notes);
  assert.equal(await node.table(notes).delete("n", keyed("a")), false);
  await node.table(notes).insert("n", { text: "new" });
  assert.equal(await node.table(notes).delete("n", keyed("a")), false);
  assert.deepEqual(await node.table(notes).get("n"), { text: "new" });
});

scenario("a rule's not_found is not asked of the other servers", once, async (sim) => {
  let asked = 0;
  const authorize = () => {
    asked++;
    throw new CallError("not_found", "no such account");
  };
  const handlers = { pay: () => "", payFor: () => "" };
  const cluster = await Cluster.start(sim, "ab", (it) => it.serve(bank, handlers, { authorize }));
  const client = asClient(cluster.node, { name: "ada" }).client(bank);
  await assert.rejects(client.pay("tea"), { code: "not_found" });
  assert.equal(asked, 1);
});
