// Workflows through the gateways and `@mycnet/client`.
import { sessions, workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineWorkflow, NonRetryableError } from "../../../mod.ts";
import { workflowType } from "../../../plugins/data/workflows/requests/wire.ts";
import { createTestCluster } from "../../../testing.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { bearer, lab, token } from "../admin/fixture.ts";

const [second, third] = [2, 3].map((version) =>
  defineWorkflow("order", {
    version,
    input: z.enum(["wait", "fail", "hang"]),
    output: z.array(z.int()),
    signals: { add: z.int() },
  })
);
const gateway = {
  bindAddress: "127.0.0.1:0",
  services: ["order"],
  anonymous: ["order"],
  drainTimeout: 1,
};

/** Starts three hosts of two versions. Each has a gateway. */
async function start() {
  const cluster = await createTestCluster(3, {
    node: () => ({ log() {}, plugins: { "public-gateway": gateway } }),
  });
  for (const node of cluster.nodes) {
    for (const definition of [second, third]) {
      node.host(definition, async (input, run) => {
        if (input === "fail") throw new NonRetryableError("a secret");
        if (input === "hang") {
          await run.step("secret", () => new Promise(() => {}), {
            attempts: 1,
            timeout: 1,
            undo() {},
          });
        }
        return [definition.workflow.version, await run.signal("add"), await run.signal("add")];
      }, { authorize: () => true });
    }
  }
  await cluster.nodes[0].workflows(second).status();
  const urls = cluster.nodes.map((it) => `${it.get(publicGateway).address}/services/order`);
  return {
    nodes: cluster.nodes,
    urls,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

Deno.test("a start or signal whose answer was lost is repeated, and arrives once", async () => {
  await using it = await start();
  let requests = 0;
  const run = workflows<typeof second>(it.urls, {
    version: 2,
    timeout: patienceMs,
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (requests++ % 2 === 1) return response;
      await response.body?.cancel();
      throw new TypeError("connection reset");
    },
  })("a/../b");
  assert.equal((await run.start("wait")).duplicate, false);
  assert.equal((await run.start("fail")).duplicate, true);
  // @ts-expect-error: it takes a number.
  await assert.rejects(run.signal("add", "1"), { code: "invalid_argument" });
  // @ts-expect-error: there is no such signal.
  await assert.rejects(run.signal("other", 1), { code: "invalid_argument" });
  await run.signal("add", 10);
  await run.signal("add", 20);
  assert.deepEqual(await run.result() satisfies number[], [2, 10, 20]);
  await assert.rejects(run.signal("add", 30), { code: "conflict" });
});

Deno.test("result says how a run has ended, but not why", async () => {
  await using it = await start();
  const order = workflows<typeof third>(it.urls, { timeout: patienceMs });
  for (const [id, state] of [["fail", "failed"], ["hang", "stuck"]] as const) {
    await assert.rejects((await order(id).start(id)).result(), { code: `run_${state}` });
    const response = await fetch(`${it.urls[0]}/result?key=${id}`, { method: "POST" });
    assert.deepEqual(await response.json(), { state });
  }
  await assert.rejects(order("none").result(), { code: "not_found" });
  await assert.rejects(order("\ud800").result(), { code: "invalid_argument" });
  const run = await order("r").start("wait");
  await assert.rejects(run.result({ timeout: 300 }), { code: "deadline_exceeded" });
  await assert.rejects(run.result({ signal: AbortSignal.timeout(50) }), { code: "aborted" });
  await it.nodes[0].workflow(third, "r").cancel();
  await assert.rejects(run.result(), { code: "cancelled" });
});

Deno.test("result outlasts its gateway and its host", async () => {
  await using it = await start();
  const order = workflows<typeof third>(it.urls, { timeout: patienceMs });
  const runs = await Promise.all([..."abcdefgh"].map((id) => order(id).start("wait")));
  const polled = new Set<unknown>();
  it.nodes[0].use((call, next) => (call.method === "result" && polled.add(call.key), next()));
  const results = Promise.all(runs.map((it) => it.result()));
  await waitFor("the polls", () => polled.size === runs.length);
  await it.nodes[0].stop();
  for (const value of [1, 2]) await Promise.all(runs.map((it) => it.signal("add", value)));
  assert.deepEqual(await results, runs.map(() => [3, 1, 2]));
});

Deno.test("result waits while no node hosts the workflow", async () => {
  await using cluster = await createTestCluster(1, {
    node: () => ({ plugins: { "public-gateway": gateway } }),
  });
  const [node] = cluster.nodes;
  const run = workflows(`${node.get(publicGateway).address}/services/order`)("r");
  await assert.rejects(run.result({ timeout: 3000 }), { code: "deadline_exceeded" });
});

Deno.test("result polls beyond the client's timeout and attempts", async () => {
  const answers = [
    Response.json({ state: "waiting" }),
    new Response("", { status: 502 }),
    Response.json({ state: "blocked" }),
    Response.json({ state: "completed", result: [1] }),
  ];
  const fetch = () => Promise.resolve(answers.shift()!);
  assert.deepEqual(await workflows("", { fetch, timeout: 1, attempts: 1 })("r").result(), [1]);
});

Deno.test("no gateway reaches a workflow's other methods", async () => {
  await using it = await lab(1, {}, { plugins: { "graphql": {}, "public-gateway": gateway } });
  const [node] = it.cluster.nodes;
  node.host(second, async (_, run) => [await run.signal("add")], { authorize: () => true });
  await node.workflow(second, "r").start("wait");
  const reached = new Set<string>();
  node.use((call, next) => (call.service === "order" && reached.add(call.method), next()));
  const others = Object.keys(workflowType("order").methods).filter((it) =>
    !/^(start|signal|result)$/.test(it)
  );
  for (const name of ["commit", "bulk", "request", "reply", "getStatus", "subscribe"]) {
    assert.ok(others.includes(name));
  }
  for (
    const [address, options] of [[it.address, { token }], [
      node.get(publicGateway).address,
      {},
    ]] as const
  ) {
    const url = `${address}/services/order`;
    assert.ok((await workflows<typeof second>(url, options)("r").start("wait")).duplicate);
    for (const method of others) {
      const answer = Reflect.get(sessions(url, options)("r"), method)(null);
      await assert.rejects(
        method === "subscribe" ? Array.fromAsync(answer) : answer,
        (error) => Object(error).problem.status === 404,
      );
    }
  }
  const query = "{ __schema { types { name fields { name } } } }";
  const { body } = await it.ask("POST /graphql", bearer(token), { query });
  // GraphQL's schema has no fields for the methods of services.
  assert.match(JSON.stringify(body), /"drainNode"/);
  assert.doesNotMatch(JSON.stringify(body), /"order|workflow|startChild|"call"/);
  assert.deepEqual([...reached], ["start"]);
});
