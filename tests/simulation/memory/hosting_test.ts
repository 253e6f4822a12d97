// Hosted regions: their callbacks, growth, files, placement and loss.
import assert from "node:assert/strict";
import { z } from "zod";
import { metricFamilies } from "../../../core/contracts/telemetry.ts";
import { capability, definePlugin, live } from "../../../core/kernel/plugin.ts";
import type { Region } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { restartPlugins } from "../../harness/reload.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { bytes, Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const reasons = (site: Site, name: string) => site.nodes[name].value.health().reasons.join();
const withNode = (node: object): typeof simulatedNode => (options) =>
  simulatedNode({ ...options, node: { ...options.node, ...node } });

const families = capability("test.families");
const scraper = definePlugin({
  name: "scraper",
  summary: "Exposes the metrics.",
  provides: families,
  needs: { all: live(metricFamilies) },
  config: z.strictObject({}),
  setup: ({ needs }) => needs,
});

/** Returns the regions of a node's terms so far. */
function host(site: Site, name: string, options = {}): Region[] {
  const terms: Region[] = [];
  site.nodes[name].value.hostRegion("orders", { bytes, ...options }, (it) => terms.push(it));
  return terms;
}

extendedScenario(
  "a region outlasts callbacks that throw or ignore their signal",
  once,
  async (sim) => {
    const site = await Site.start(sim, "xyz");
    const { x, y } = site.nodes;
    for (const options of [{ bytes: "1MB" }, { bytes: 1 }, { bytes, wait: 0 }, undefined]) {
      assert.throws(() => x.value.hostRegion("orders", options, () => {}), {
        code: "invalid_argument",
      });
    }
    const failing = x.value.hostRegion("orders", { bytes: "1Mi", commitEvery: "1s" }, (region) => {
      region.bytes[0] = 1;
      throw new Error("a bug");
    });
    assert.throws(() => host(site, "x"), { code: "duplicate_handler" });
    await sim.until(() => /"orders": a bug/.test(reasons(site, "x")), 5000);
    const stuck = Promise.withResolvers();
    const deaf = y.value.hostRegion("orders", { bytes }, () => stuck.promise);
    await sim.until(() => deaf.isPrimary, 5000);
    await failing[Symbol.asyncDispose]();
    const terms = host(site, "z");
    await sim.run(1000);
    await site.drain("y");
    await sim.until(() => /ignores its signal/.test(reasons(site, "y")), 15_000);
    assert.deepEqual(terms.map((it) => it.bytes[0]), [0]);
    stuck.resolve();
    await sim.until(() => !/orders/.test(reasons(site, "y") + reasons(site, "x")), 5000);
  },
);

scenario("a forced reload ends a term in order, and starts the next", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  const x = site.nodes.x.value;
  const seen: unknown[] = [];
  x.hostRegion("orders", { bytes, commitEvery: "1h" }, (region) => {
    seen.push(region.bytes[0]++);
    return { [Symbol.dispose]: () => seen.push("disposed") };
  });
  await sim.run(1000);
  await restartPlugins(x);
  await sim.run(5000);
  assert.deepEqual(seen, [0, "disposed", 1]);
});

scenario("a region grows in a deploy, and keeps its size in a rollback", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await (await site.write())[Symbol.asyncDispose]();
  host(site, "x");
  const grown = host(site, "y", { bytes: "2Mi", requireBackup: true });
  await sim.run(1000);
  site.slowCopy(8);
  const drained = site.drain("x");
  await sim.until(() => grown.length > 0, 2000);
  grown[0].bytes.fill(7, bytes, bytes + 1);
  assert.equal((await grown[0].commit()).backup, "x", "the backup has grown in place");
  sim.crash("y");
  await drained;
  const rolledBack = host(site, "z");
  await sim.until(() => rolledBack.length > 0, 30_000);
  assert.equal(rolledBack[0].bytes.length, 2 * bytes);
  assert.equal(rolledBack[0].bytes.indexOf(0), bytes + 1);
});

extendedScenario("a crash at any step of a growth loses nothing", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await (await site.write({ bytes: 4096 }))[Symbol.asyncDispose]();
  for (let step = 0; step < 16; step++) {
    const options = { bytes: 4096 * (step + 2), requireBackup: true };
    const growing = site.nodes.x.value.memory("orders", options).then((it) =>
      it[Symbol.asyncDispose]()
    );
    await sim.run(step);
    const victim = "xy"[step % 2];
    sim.crash(victim);
    if (victim === "y") await growing;
    await sim.restart(victim);
    await using region = await site.nodes.x.value.memory("orders", options);
    assert.equal(region.bytes.indexOf(0), 4096);
    region.bytes[options.bytes - 1] = 1;
    await region.commit();
  }
});

scenario("a region grows only with a backup that has room", once, async (sim) => {
  const site = await Site.start(sim, "xyz", {}, { y: withNode({ memoryLimit: "192Mi" }) });
  const grow = () => site.nodes.x.value.memory("orders", { bytes: 65 * bytes });
  await (await site.write())[Symbol.asyncDispose]();
  await sim.stop("z");
  await assert.rejects(grow(), { code: "overloaded", message: /"y" has only/ });
  assert.equal(await site.holders(), "xy");
  await sim.restart("z");
  await sim.run(3000);
  site.slowCopy(8);
  void grow();
  await sim.run(2000);
  sim.crash("x");
  await site.assertIntact("y");
});

extendedScenario("a backup goes where it fits, and returns to another rack", once, async (sim) => {
  const site = await Site.start(sim, "wxyz", {}, {
    w: withNode({ rack: "left" }),
    x: withNode({ rack: "left" }),
    y: withNode({ rack: "right", memoryLimit: "192Mi" }),
    z: withNode({ rack: "right" }),
  });
  await (await site.write())[Symbol.asyncDispose]();
  const region = await site.nodes.x.value.memory("orders", { bytes: 65 * bytes });
  assert.equal((await region.commit()).backup, "z");
  host(site, "w");
  await sim.stop("z");
  await sim.until(() => region.backup === "w", 10_000);
  await sim.restart("z");
  await sim.until(() => region.backup === "z", 40_000);
  await sim.run(6000);
  assert.equal(region.backup, "z");
});

scenario("a successor that does not host a region copies it only once", once, async (sim) => {
  const site = await Site.start(sim, "wxyz", {}, {
    x: withNode({ rack: "left" }),
    y: withNode({ rack: "right" }),
    z: withNode({ rack: "left", datacenter: "far" }), // So "y" would prefer "w".
  });
  await site.write();
  const terms = host(site, "z");
  await sim.run(1000);
  assert.equal(await site.holders(), "xy");
  for (const name of "wz") sim.link("y", name, { bytesPerSecond: bytes / 3 });
  sim.crash("x");
  await sim.until(() => terms.length > 0, 4000);
  assert.ok(terms[0].bytes.every((it) => it === 7));
});

scenario("a save holds one commit, and only an intact file is loaded", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await (await site.write())[Symbol.asyncDispose]();
  const terms = host(site, "x");
  await sim.until(() => terms.length > 0, 1000);
  const progress: number[] = [];
  const file = await site.save("a", {
    onProgress(done, total) {
      progress.push(done / total);
      terms[0].bytes.fill(progress.length);
      void terms[0].commit();
    },
  });
  assert.deepEqual(progress, [0.25, 0.5, 0.75, 1]);
  await assert.rejects(site.load("z", file), { code: "already_exists" });
  const overwrite = { overwrite: true };
  for (const at of [0, 12, 40, bytes / 2, file.length - 13, file.length - 1]) {
    for (const broken of [file.subarray(0, at), file.with(at, ~file[at])]) {
      await assert.rejects(site.load("x", broken, overwrite), { code: "corrupted" });
    }
  }
  assert.ok(!terms[0].signal.aborted);
  for (const name of "yxz") {
    const before = terms.at(-1);
    before.bytes.fill(1);
    await before.commit();
    await site.load(name, file, overwrite);
    await sim.until(() => terms.at(-1) !== before, 5000);
    await assert.rejects(before.commit(), { code: "lease_lost" });
    assert.ok(terms.at(-1).bytes.every((it) => it === 7));
    assert.ok(terms.at(-1).epoch > before.epoch);
  }
  await assert.rejects(site.save("a", { onProgress: () => sim.crash("x") }), {
    code: "unavailable",
  });
});

scenario("a new primary counts only its own checkpoints", { seeds: 1, runs: 1 }, async (sim) => {
  const site = await Site.start(sim, "xyz", { scraper: { use: scraper } });
  const counted = (name: string) =>
    [...site.nodes[name].value.get(families).all]
      .find((it) => it.name === "mycnet_memory_checkpoints_total").read()[0]?.value;
  const region = await site.write();
  for (let commit = 0; commit < 10; commit++) {
    region.bytes.fill(commit);
    await region.commit();
  }
  assert.ok(counted("x") >= 10);
  sim.crash("x");
  await sim.until(() => counted("y") !== undefined, 30_000);
  assert.ok(counted("y") < 10);
});

extendedScenario(
  "a lost region shows in health and metrics until it is loaded",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const site = await Site.start(sim, "wxyz", { scraper: { use: scraper } });
    const a = site.nodes.a.value;
    await site.write();
    const file = await site.save("x");
    for (const name of "xy") sim.crash(name);
    const terms = host(site, "z");
    await sim.until(() => /"orders" has no reachable copy/.test(reasons(site, "a")), 20_000);
    for (const name of "xy") await a.cluster.remove(name);
    await sim.until(() => /"orders" is lost/.test(reasons(site, "a")), 30_000);
    const metric = [...a.get(families).all].find((it) => it.name === "mycnet_memory_lost");
    assert.deepEqual(metric.read(), [{ labels: { memory: "orders" }, value: 1 }]);
    await assert.rejects(site.save("a"), { code: "memory_lost" });
    await sim.until(() => /cannot host/.test(reasons(site, "z")), 30_000);
    await site.load("w", file);
    await sim.until(() => terms.length > 0 && !/cannot host/.test(reasons(site, "z")), 500);
    await sim.until(
      () => terms.length > 0 && !/orders/.test(reasons(site, "a") + reasons(site, "z")),
      20_000,
    );
    assert.ok(terms[0].bytes.every((it) => it === 7));
    assert.deepEqual(metric.read(), []);
  },
);

scenario("whenReady waits for the callback, or for another node's term", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const terms: string[] = [];
  for (const name of "xyz") {
    const hosted = site.nodes[name].value.hostRegion("orders", { bytes }, () => terms.push(name));
    await hosted.whenReady({ timeout: "5s" });
    assert.deepEqual(terms, ["x"]);
  }
});
