/** Unmodified WebAssembly engines from npm in a region. */
// Own process: the engines set globals.
import assert from "node:assert/strict";
import load from "@sqlite.org/sqlite-wasm";
import { newQuickJSWASMModule } from "quickjs-emscripten";
import { z } from "zod";
import { replication } from "../../../core/mod.ts";
import app, { sql } from "../../../examples/replicated_sqlite/app.ts";
import { hostDatabase, upgrades } from "../../../examples/replicated_sqlite/database.ts";
import { defineService } from "../../../mod.ts";
import { checkFailover, createTestCluster } from "../../../testing.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

const patient = { timeout: patienceMs };

/** Runs an application on the last two of three nodes. */
async function start(run) {
  const cluster = await createTestCluster(3, { node: () => ({ plugins: { replication: {} } }) });
  cluster.nodes.slice(1).forEach(run);
  return cluster;
}

async function stopPrimary(cluster) {
  const [{ primary }] = await cluster.nodes[0].get(replication).list();
  await cluster.remove(cluster.nodes.find((it) => it.id === primary));
}

Deno.test("SQLite stays whole through 1,000 errors among writes, growth and a handover", async () => {
  await using cluster = await start(app);
  const run = (text) => cluster.nodes[0].client(sql).run(text, patient);
  await run("create table t (id integer primary key, body)");
  await Promise.all(Array.from({ length: 20 }, async (_, caller) => {
    for (let id = 50 * caller + 1; id <= 50 * caller + 50; id++) {
      await run(`insert into t values (${id}, randomblob(20000))`);
      const mistake = id % 2 === 0 ? "selec 1" : `insert into t values (${id}, 0)`;
      await assert.rejects(run(`insert into t values (-${id}, 0); ${mistake}`), /SQLITE_/);
    }
  }));
  await stopPrimary(cluster);
  await run("insert into t values (1001, datetime('now') || randomblob(10000000))");
  assert.deepEqual(await run("select count(*), min(id) from t"), [[1001, 1]]);
  assert.deepEqual(await run("pragma integrity_check"), [["ok"]]);
});

Deno.test("SQLite draws new random numbers after a collision and after a load", async () => {
  await using cluster = await start(app);
  const [node] = cluster.nodes;
  const run = (text) => node.client(sql).run(text, patient);
  await run("create table t (code primary key)");
  const draws = Array.from({ length: 200 }, () => run("insert into t values (randomblob(1))"));
  const inserted = (await Promise.allSettled(draws)).filter((it) => it.status === "fulfilled");
  assert.ok(inserted.length > 100 && inserted.length < 200, `${inserted.length}`);

  const parts = [];
  await node.saveRegion("db", new WritableStream({ write: (it) => void parts.push(it) }));
  const token = await run("select hex(randomblob(16))");
  await run("drop table t");
  await node.loadRegion("db", ReadableStream.from(parts), { overwrite: true });
  await waitFor("the loaded table", () => run("select count(*) from t").catch(() => undefined));
  assert.notDeepEqual(await run("select hex(randomblob(16))"), token);
});

Deno.test("SQLite moves to another region with every acknowledged row", async () => {
  const wasm = import.meta.resolve("@sqlite.org/sqlite-wasm/sqlite3.wasm");
  await using cluster = await start((node) => {
    app(node);
    hostDatabase(node, { name: "db-2", version: "next", load, wasm, previous: "db" });
  });
  const [node] = cluster.nodes;
  const run = (text) => node.client(sql).run(text, patient);
  await run(`create table t (body); create index bodies on t (body); pragma user_version = 7;
    with n(i) as (select 1 union all select i + 1 from n limit 2000)
    insert into t select randomblob(1000) from n`);
  let rows = 2000;
  let isImported = false;
  const imported = node.client(upgrades("db-2")).import(null, patient)
    .finally(() => isImported = true);
  while (!isImported) await run("insert into t values (1)").then(() => rows++);
  await imported;
  await node.get(replication).failOver("db-2");
  await waitFor("the next primary", () => run("select 1").catch(() => undefined));
  const checks = ["select count(*) from t", "pragma integrity_check", "pragma user_version"];
  assert.deepEqual((await Promise.all(checks.map(run))).flat(2), [rows, "ok", 7]);
  await assert.rejects(node.client(upgrades("db-2")).import(null), { code: "conflict" });
  await assert.rejects(node.client(upgrades("db")).unseal(null, patient), { code: "conflict" });
});

const quickJsOptions = { bytes: "64Mi", version: "quickjs-0.32", module: Uint8Array.of(1) };

/** Scripts can `keep(text)` in JavaScript and `fetch(index)` it, as some engines' bindings do. */
async function openQuickJs(region) {
  const engine = await newQuickJSWASMModule();
  const context = engine.newContext();
  const kept = [];
  const functions = {
    keep: (text) => context.newNumber(kept.push(context.getString(text)) - 1),
    fetch: (index) => context.newString(`${kept[context.getNumber(index)]}`),
  };
  for (const [name, call] of Object.entries(functions)) {
    context.setProp(context.global, name, context.newFunction(name, call));
  }
  const grow = () => context.newArrayBuffer(new ArrayBuffer(1 << 20));
  region.attach(engine.getWasmMemory(), { grow });
  return (code) =>
    region.run(() => context.unwrapResult(context.evalCode(code)).consume(context.dump));
}

const recursion = "(function again() { again(); })()";

Deno.test("QuickJS keeps its variables through a throw, a trap, growth and failovers", () =>
  checkFailover({
    options: quickJsOptions,
    open: openQuickJs,
    calls: [
      "var lines = []",
      "for (let at = 0; at < 25; at++) lines.push(`${at % 10}`.repeat(1e6))",
      "lines.pop(); throw new Error('a bug')",
      `lines.length = 0; ${recursion}`,
      "[lines.push('more'), lines[23].at(-1)]",
    ],
  }));

Deno.test("checkFailover names the call that depends on state outside the heap", async () => {
  const calls = ["var ada = keep('ada')", "keep('bob'); fetch(ada)"];
  await assert.rejects(
    checkFailover({ options: quickJsOptions, open: openQuickJs, calls }),
    /calls\[1\].*'bob'.*after a failover, but.*'ada'/,
  );
});

Deno.test("a script that traps fails no other caller, and none runs twice", async () => {
  const methods = { run: { input: z.string(), output: z.unknown() } };
  const script = defineService("script", { version: 1, methods });
  await using cluster = await start((node) =>
    node.hostRegion("script", quickJsOptions, async (region) => {
      node.serve(script, { run: await openQuickJs(region) });
    })
  );
  const run = (code) => cluster.nodes[0].client(script).run(code, patient);
  await run("var count = 0");
  const outcomes = await Promise.allSettled(["++count", recursion, "++count"].map(run));
  assert.deepEqual(outcomes.map((it) => it.status), ["fulfilled", "rejected", "fulfilled"]);
  assert.equal(await run("count"), 2);
});
