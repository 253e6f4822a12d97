// What differs on Node.js, for `node --test`. The full nodes "a" and "b" run on Deno.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import process from "node:process";
import { after, test } from "node:test";
import { connect, createNode, defineService, defineTable, defineWorkflow } from "@mycnet/runtime";
import { z } from "zod";

const timeout = "60s";
const accounts = defineTable("accounts", { version: 1, state: z.object({ balance: z.int() }) });
const node = await createNode({ node: { id: "features" } });
after(() => node.stop());

/** Collects the process's unhandled rejections, in place of the test runner. */
function catchRejections() {
  const reasons = [];
  const others = process.listeners("unhandledRejection");
  process.removeAllListeners("unhandledRejection");
  process.on("unhandledRejection", (reason) => reasons.push(reason));
  return Object.assign(reasons, {
    [Symbol.dispose]() {
      process.removeAllListeners("unhandledRejection");
      for (const it of others) process.on("unhandledRejection", it);
    },
  });
}

function serviceOf(name: string) {
  const methods = { run: { input: z.string(), output: z.string() } };
  return defineService(name, { version: 1, methods });
}

test("the process gets no globals by which a library would take it for Deno or a page", () => {
  for (const name of ["Deno", "addEventListener", "Worker"]) assert.ok(!(name in globalThis), name);
});

test("CommonJS gets the same runtime", () => {
  assert.equal(createRequire(import.meta.url)("@mycnet/runtime").createNode, createNode);
});

test("a transaction commits in a table of the full nodes", async () => {
  await node.table(accounts).insert("ada", { balance: 10 }, { timeout });
  await node.transaction(async (tx) => {
    await tx.table(accounts).update("ada", { balance: 3 });
    await tx.table(accounts).insert("bob", { balance: 7 });
  }, { timeout });
  assert.deepEqual(await node.table(accounts).get("bob"), { balance: 7 });
});

test("a transaction whose unawaited function fails is aborted", async () => {
  using rejections = catchRejections();
  // As signal-exit does, which restores the function that it found when it was imported.
  process.emit = Object.getPrototypeOf(process).emit;
  const transaction = node.transaction((tx) => {
    ["half"].forEach(async (key) => {
      await tx.table(accounts).insert(key, { balance: 1 });
      throw new Error("the other half fails");
    });
  }, { timeout });
  await assert.rejects(transaction, /the other half fails/);
  assert.equal(await node.table(accounts).get("half"), undefined);
  assert.equal(rejections.length, 1, "the program hears of it too");
});

test("a workflow's branch may fail before it is awaited, and the program hears nothing", async () => {
  using rejections = catchRejections();
  const flow = defineWorkflow("branches", {
    version: 1,
    shards: 1,
    input: z.null(),
    output: z.string(),
  });
  await using _hosted = node.host(flow, async (_, body) => {
    const early = body.step("early", () => Promise.reject(new Error("no")), { attempts: 1 });
    await body.sleep("meanwhile", "200ms");
    return await early.catch(() => "caught");
  });
  await node.workflow(flow, "one").start(null, { timeout });
  assert.equal(await node.workflow(flow, "one").result({ timeout }), "caught");
  assert.equal(rejections.length, 0);
});

test("an error of the program's own still ends its process", () => {
  const program = `import { connect } from "@mycnet/runtime";
    const node = await connect();
    await node.transaction(() => {});
    Promise.reject(new Error("the program's own"));`;
  const { status, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", program]);
  assert.equal(status, 1);
  assert.match(`${stderr}`, /Error: the program's own/);
});

test("an abort listener that throws does not end the process", async () => {
  const service = serviceOf("cancelled");
  const started = Promise.withResolvers();
  const aborted = Promise.withResolvers();
  await using _served = node.serve(service, {
    async run(input, { signal }) {
      if (input === "again") return input;
      signal.addEventListener("abort", () => {
        throw new Error("a bug in a listener");
      });
      started.resolve();
      aborted.resolve(await once(signal, "abort"));
      return "";
    },
  });
  const cancel = new AbortController();
  const call = node.client(service).run("first", { signal: cancel.signal, timeout });
  await started.promise;
  cancel.abort();
  await assert.rejects(call);
  await aborted.promise;
  await new Promise(setImmediate);
  assert.equal(await node.client(service).run("again"), "again");
});

test("a client calls the worker, holds a lock against it, and passes on no async context", async () => {
  const tenant = new AsyncLocalStorage();
  const service = serviceOf("tenants");
  await using _served = node.serve(service, { run: () => tenant.getStore() ?? "none" });
  await using client = await tenant.run("first", connect);
  assert.equal(await tenant.run("ada", () => client.client(service).run("", { timeout })), "none");
  {
    await using _lock = await client.lock("report", { wait: timeout });
    await assert.rejects(node.lock("report", { wait: "100ms" }));
  }
  await using _lock = await node.lock("report", { wait: timeout });
});

test("a changed configuration file is applied", async () => {
  const config = JSON.parse(await readFile("deno.json", "utf8"));
  await writeFile("reloaded.json", JSON.stringify(config));
  const reloaded = Promise.withResolvers();
  const options = { config: "reloaded.json", node: { id: "spare" }, onReload: reloaded.resolve };
  await using spare = await createNode(options);
  config.mycnet.plugins.tcp = { insecure: true, bindAddress: "127.0.0.1:0" };
  await writeFile("reloaded.json", JSON.stringify(config));
  await reloaded.promise;
  assert.ok(spare.addresses.some((it) => it.startsWith("tcp://")), `${spare.addresses}`);
});

test("discovery reaches a server with a private CA, and shows its own certificate", async (t) => {
  const cert = await readFile("own.pem");
  const key = await readFile("own.key");
  const server = createServer({ cert, key, ca: cert, requestCert: true }, (request, response) => {
    request.resume();
    if (!request.url.includes("index=")) response.setHeader("x-consul-index", "1").end("[]");
    else server.emit("watch"); // That index shows that the first answer was read.
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const watch = once(server, "watch");
  const address = `https://127.0.0.1:${server.address().port}`;
  const consul = { address, caCertPath: "own.pem", certPath: "own.pem", keyPath: "own.key" };
  await using _spare = await createNode({ node: { id: "spare" }, plugins: { consul } });
  await watch;
});

test("what needs Deno is refused", async () => {
  const refuses = (options, feature) =>
    assert.rejects(createNode(options), new RegExp(`${feature} needs Deno, and this is Node.js`));
  await assert.rejects(createNode({ node: { id: "a" } }), { code: "needs_deno" });
  await refuses({ config: false, node: { stateDir: "none" } }, "A full or standalone node");
  await refuses({ node: { id: "spare" }, plugins: { quic: {} } }, "QUIC");
  const tls = { certPath: ".mycnet/nodes/spare/cert.pem", keyPath: ".mycnet/nodes/spare/key.pem" };
  const gateway = { bindAddress: "127.0.0.1:0", services: [], tls };
  await refuses({ node: { id: "spare" }, plugins: { "public-gateway": gateway } }, "Serving HTTPS");
  const { simulate } = await import("@mycnet/runtime/simulation");
  assert.throws(simulate, /@mycnet\/runtime\/simulation needs Deno/);
});

test("a folder that a worker on Deno uses is refused", async () => {
  await assert.rejects(createNode({ node: { id: "on-deno" } }), /"on-deno" is already running/);
});
