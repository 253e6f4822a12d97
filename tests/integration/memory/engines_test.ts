/** Unmodified WebAssembly engines from npm in a region. */
// Own process: the engines set globals.
import assert from "node:assert/strict";
import { newQuickJSWASMModule } from "quickjs-emscripten";
import { z } from "zod";
import { replication } from "../../../core/mod.ts";
import app, { sql } from "../../../examples/replicated_sqlite/app.ts";
import { defineService } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { patienceMs } from "../../harness/wait.ts";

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

Deno.test("QuickJS keeps its variables through a throw, growth and a handover", async () => {
  const methods = { run: { input: z.string(), output: z.unknown() } };
  const script = defineService("script", { version: 1, methods });
  await using cluster = await start((node) =>
    node.hostRegion("script", { bytes: "64Mi", version: "quickjs-0.32" }, async (region) => {
      const engine = await newQuickJSWASMModule();
      // Every new instance allocates its first context at the same address.
      const context = engine.newContext();
      const grow = () => context.newArrayBuffer(new ArrayBuffer(1 << 20));
      region.attach(engine.getWasmMemory(), { grow });
      const evaluate = (code) => context.unwrapResult(context.evalCode(code)).consume(context.dump);
      node.serve(script, { run: (code) => region.update(() => evaluate(code)) });
    })
  );
  const run = (code) => cluster.nodes[0].client(script).run(code, patient);
  await run("var lines = []");
  for (let at = 0; at < 25; at++) await run(`lines.push("${at % 10}".repeat(1e6))`);
  await assert.rejects(run("lines.length = 0; throw new Error('a bug')"));
  await stopPrimary(cluster);
  assert.deepEqual(await run("[lines.push('more'), lines[24].at(-1)]"), [26, "4"]);
});
