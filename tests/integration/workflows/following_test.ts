// Replies, statuses and events through the gateways and `@mycnet/client`.
import { workflows } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { createNode, defineWorkflow } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { browserTest } from "../../harness/chromium.ts";
import { served, TestCluster } from "../../harness/cluster.ts";
import { freePort } from "../../harness/ports.ts";
import { rootPath, startDeno, startMycnet } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";
import { bearer, lab, token } from "../admin/fixture.ts";
import { cart, hostCart } from "./cart.ts";

const gateway = { bindAddress: "127.0.0.1:0", services: ["cart"], anonymous: ["cart"] };

async function start() {
  const it = await lab(1, {}, { plugins: { "public-gateway": gateway } });
  const [node] = it.cluster.nodes;
  return Object.assign(it, { node, url: `${node.get(publicGateway).address}/services/cart` });
}

Deno.test("a request whose answers are lost arrives once, and gets its reply or refusal", async () => {
  await using it = await start();
  hostCart(it.node);
  let requests = 0;
  const order = workflows<typeof cart>(it.url, {
    timeout: patienceMs,
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (requests++ % 2 === 1) return response;
      await response.body?.cancel();
      throw new TypeError("connection reset");
    },
  });
  const run = await order("r").start(null);
  assert.equal(await run.getStatus(), undefined);
  assert.equal(await run.request("add", 1) satisfies number, 1);
  const idempotencyKey = crypto.randomUUID();
  const again = () => run.request("add", 2, { idempotencyKey });
  assert.deepEqual([await again(), await again()], [3, 3]);
  await assert.rejects(run.request("add", -1), {
    code: "signal_refused",
    message: /too little/,
    data: { reason: "too little" },
  });
  // @ts-expect-error: it takes a number.
  await assert.rejects(run.request("add", "1"), { code: "invalid_argument" });
  assert.equal((await run.getStatus())?.total satisfies number | undefined, 3);
  await assert.rejects(run.request("pay", null), { code: "conflict", mayHaveRun: true });
  await assert.rejects(order("none").getStatus(), { code: "not_found" });

  const updates = await Array.fromAsync(run.subscribe());
  assert.deepEqual(updates.map((it) => it.value), [
    { type: "status", status: { total: 1 } },
    { type: "status", status: { total: 3 } },
    { type: "event", event: new Date(0) },
  ]);
  const rest = await Array.fromAsync(run.subscribe({ after: updates[0].sequence }));
  assert.deepEqual(rest, updates.slice(1));
});

Deno.test("a request that gets no reply ends at its timeout or signal", async () => {
  await using it = await start();
  it.node.host(cart, (_, run) => run.sleep("long", "1d"), { authorize: () => true });
  const run = await workflows<typeof cart>(it.url)("r").start(null, { timeout: patienceMs });
  await assert.rejects(run.request("add", 1, { timeout: 300 }), { code: "deadline_exceeded" });
  const signal = AbortSignal.timeout(300);
  await assert.rejects(run.request("add", 1, { signal }), { code: "aborted" });
});

Deno.test("gateways offer only the methods that a hosted version declares", async () => {
  await using it = await start();
  const host = (version: number, parts: object) =>
    it.node.host(defineWorkflow("cart", { version, input: z.null(), ...parts }), () => {}, {
      authorize: () => true,
    });
  const offers = (...more: string[]) => {
    const expected = ["start", "signal", "result", ...more].sort().join();
    const read = async () => {
      const { body } = await it.ask("GET /openapi.json", bearer(token));
      const paths = Object.keys(body.paths).filter((it) => it.startsWith("/services/cart/"));
      return paths.map((it) => it.split("/")[3]).sort().join();
    };
    return waitFor(expected, read, (it) => it === expected);
  };
  host(1, { signals: { add: z.int() }, replies: {} });
  await offers();
  for (const method of ["request", "reply", "getStatus", "subscribe", "signalOrStart", "execute"]) {
    const response = await fetch(`${it.url}/${method}?key=r`, { method: "POST" });
    assert.equal(response.status, 404);
    assert.doesNotMatch(await response.text(), /does not exist/);
  }
  const withEvents = host(2, { events: z.int() });
  await offers("subscribe");
  await withEvents[Symbol.asyncDispose]();
  host(3, { signals: { add: z.int() }, replies: { add: z.int() } });
  await offers("request", "reply");
  host(4, { status: z.int() });
  await offers("request", "reply", "getStatus", "subscribe");
});

Deno.test("a subscription does not end when its gateway and host stop gracefully", async () => {
  await using cluster = await createTestCluster(3, {
    node: () => ({ log() {}, plugins: { "public-gateway": { ...gateway, drainTimeout: 1 } } }),
  });
  await Promise.all(cluster.nodes.map((it) => hostCart(it).whenReady({ timeout: patienceMs })));
  const urls = cluster.nodes.map((it) => `${it.get(publicGateway).address}/services/cart`);
  const run = await workflows<typeof cart>(urls, { timeout: patienceMs })("r").start(null);
  await run.request("add", 1);
  const types: string[] = [];
  for await (const { value } of run.subscribe()) {
    if (types.push(value.type) > 1) continue;
    await cluster.nodes[0].stop();
    await run.request("add", 1);
    await run.signal("pay", null);
  }
  assert.deepEqual(types, ["status", "status", "event"]);
});

/** Serves an empty page, and the client as `/client.js`. */
async function serveClient(folder: string): Promise<Deno.HttpServer<Deno.NetAddr>> {
  const file = `${folder}/client.js`;
  const args = ["bundle", "--platform=browser", "-o", file, "client/mod.ts"];
  await using bundler = startDeno(args, { cwd: rootPath });
  assert.equal((await bundler.ended()).code, 0, bundler.stderr.join("\n"));
  return Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, ({ url }) => {
    const isScript = url.endsWith("/client.js");
    const headers = { "content-type": isScript ? "text/javascript" : "text/html" };
    return new Response(isScript ? Deno.readTextFileSync(file) : "<p>cart</p>", { headers });
  });
}

browserTest(
  "a page follows a run and sends requests through a kill -9 of its gateway",
  async (browser) => {
    await using cluster = await TestCluster.create([
      { id: "a", type: "sclerotia" },
      { id: "g1", type: "rhizomorph" },
      { id: "g2", type: "rhizomorph" },
    ]);
    await using site = await serveClient(cluster.folder);
    const origin = `http://127.0.0.1:${site.addr.port}`;
    await cluster.declare("a", []);
    await using node = await createNode({ config: cluster.configPath("a"), log() {} });
    await hostCart(node).whenReady({ timeout: patienceMs });
    const urls: string[] = [];
    for (const id of ["g1", "g2"]) {
      const bindAddress = `127.0.0.1:${freePort()}`;
      const plugins = { "public-gateway": { ...gateway, bindAddress, origins: [origin] } };
      await cluster.declare(id, ["a"], { plugins });
      urls.push(`http://${bindAddress}/services/cart`);
    }
    await using first = await cluster.start("g1");
    await using second = await cluster.start("g2");
    for (const it of [first, second]) await served(it, "cart");

    const page = await browser.newPage();
    page.setDefaultTimeout(patienceMs);
    await page.goto(origin);
    const used = page.waitForEvent("websocket");
    await page.evaluate(`import("/client.js").then(async ({ workflows }) => {
    const order = workflows(${JSON.stringify(urls)}, { timeout: ${patienceMs} });
    window.run = await order("r").start(null);
    window.seen = [];
    window.ended = (async () => {
      for await (const { value } of run.subscribe()) seen.push(value.status?.total ?? value.type);
    })();
    window.replies = (async () => {
      const totals = [];
      while (totals.length < 40) totals.push(await run.request("add", 1));
      return totals;
    })();
  })`);
    const killed = new URL((await used).url()).host === new URL(urls[0]).host ? first : second;
    await page.waitForFunction("seen.length > 0");
    await killed.child.kill();
    const totals = Array.from({ length: 40 }, (_, at) => at + 1);
    assert.deepEqual(await page.evaluate("replies"), totals);
    await page.evaluate(`run.signal("pay", null).then(() => ended)`);
    assert.deepEqual(await page.evaluate("seen"), [...totals, "event"]);

    for (
      const [method, expected] of [["getStatus", /"total": ?40/], ["subscribe", /"event"/]] as const
    ) {
      const config = ["--config", cluster.configPath("a"), "--node=a"];
      await using call = startMycnet([
        "call",
        `cart/${method}`,
        '{"after":0}',
        "--key=r",
        ...config,
      ]);
      assert.equal((await call.ended()).code, 0, call.stderr.join("\n"));
      assert.match(call.stdout.join("\n"), expected);
    }
  },
);
