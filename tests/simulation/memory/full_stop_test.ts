// Regions through stops of all nodes.
// Own process: it sets the state key.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { replication } from "../../../core/contracts/memory.ts";
import { store } from "../../../core/contracts/store.ts";
import type { Region } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const options = { bytes: "512Ki", version: "1", module: Uint8Array.of(1) };
const secret = Buffer.from("a secret in the region");

/** Hosts the region on x until it has a commit. Returns the number of earlier calls that it shows. */
async function count({ nodes }: Site, more = {}): Promise<number> {
  const opened = Promise.withResolvers<Region>();
  await using _hosted = nodes.x.value.hostRegion("orders", { ...options, ...more }, opened.resolve);
  const region = await opened.promise;
  const before = region.bytes[0]++;
  region.bytes.set(secret, 8);
  await region.commit();
  return before;
}

async function filesOn({ nodes }: Site, name: string): Promise<[string, Uint8Array][]> {
  const files = nodes[name].value.get(store);
  const names = (await files.list()).filter((it) => it.startsWith("memory-"));
  return await Promise.all(names.map(async (it) => [it, await files.read(it)]));
}

const reasons = (site: Site) => site.nodes.x.value.health().reasons.join();

scenario("a region outlives stops and starts in any order", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await count(site, { saveOnStop: false });
  let expected = await count(site);
  for (
    const [stops, starts] of [["axy", "axy"], ["x y a", "axy"], ["y x a", "yax"], ["a x y", "ayx"]]
  ) {
    for (const group of stops.split(" ")) await Promise.all([...group].map(site.stop));
    for (const name of starts) {
      await sim.restart(name);
      await sim.run(3000);
    }
    expected++;
    assert.equal(await count(site, { ifLost: "empty", requireBackup: true }), expected, stops);
  }
  await sim.run(3000);
  for (const name of "xy") assert.deepEqual(await filesOn(site, name), []);
});

for (const requireBackup of [true, false]) {
  const title = requireBackup
    ? "the holder that stopped first resumes, if the other has answered nothing alone"
    : "the holder that stopped first does not resume, if the other has answered alone";
  scenario(title, once, async (sim) => {
    const site = await Site.start(sim, "xy");
    await count(site);
    await site.stop("y");
    const { a, x } = site.nodes;
    await sim.run(100);
    assert.equal(await site.holders(), "x");
    x.value.hostRegion("orders", { ...options, requireBackup }, async (region) => {
      await region.update(() => region.bytes[0]++);
    });
    await sim.run(3000);
    await site.stop("x");
    await sim.restart("y");
    await sim.run(15_000);
    const [{ primary }] = await a.value.get(replication).list();
    assert.equal(primary, requireBackup ? "y" : "x");
    if (requireBackup) return;
    assert.match(a.value.health().reasons.join(), /"x" held it; start a holder .* or remove it/);
    await a.value.cluster.remove("x");
    const offersFile = () => /memory load orders/.test(site.nodes.y.value.health().reasons.join());
    await sim.until(offersFile, 60_000);
  });
}

scenario("two of three voters resume a region whose save takes long", once, async (sim) => {
  const plugins = {
    "raft": true,
    "replication": { tracking: "comparison" },
    "memory-exchange": { maxConnectionsPerNode: 1, compression: "never" },
    "static": { seeds: ["a:7000", "b:7000", "c:7000"] },
  };
  const machines = {};
  for (const name of "abc") machines[name] = await sim.node(name, simulatedNode({ plugins }));
  await sim.run(15_000);
  let terms = 0;
  const large = { bytes: "16Mi", requireBackup: true, saveOnStop: true };
  const host = (name) =>
    machines[name].value.hostRegion("orders", large, async (region) => {
      await region.update(() => region.bytes[0] || region.bytes.fill(7));
      terms++;
    });
  for (const name of "abc") host(name);
  await sim.run(10_000);
  for (const name of "abc") await sim.stop(name);
  const before = terms;
  for (const name of "ab") {
    await sim.restart(name);
    host(name);
  }
  await sim.until(() => terms > before, 40_000);
});

scenario("a saved backup does not depose its running primary", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await count(site);
  await site.stop("y");
  await sim.run(60_000);
  await sim.restart("y");
  await sim.run(20_000);
  assert.equal(await site.holders(), "xy");
  assert.deepEqual(await filesOn(site, "y"), []);
});

scenario("a region that a stop has lost names the remedy", once, async (sim) => {
  const site = await Site.start(sim, "x");
  await count(site, { saveOnStop: false });
  await site.stop("x");
  await sim.restart("x");
  const counted = count(site);
  await sim.until(() => /is lost/.test(site.nodes.a.value.health().reasons.join()), 30_000);
  await sim.until(() => /cannot host/.test(reasons(site)), 30_000);
  const remedy = /memory load.*memory remove/;
  assert.match(site.nodes.a.value.health().reasons.join(), remedy);
  assert.match(site.nodes.x.value.health().reasons.find((it) => /cannot host/.test(it)), remedy);
  const logged = sim.logs.find((it) => it.message.startsWith("Hosting a region failed"));
  assert.match(logged.fields.remedy, remedy);

  await site.nodes.a.value.get(replication).remove("orders");
  assert.equal(await counted, 0);
  await site.stop("x");
  await sim.restart("x");
  assert.equal(await count(site), 1);
});

scenario("a stop while the record changes keeps the file current", once, async (sim) => {
  const site = await Site.start(sim, "x");
  await count(site);
  sim.link("a", "x", { delay: { kind: "constant", ms: 100 } });
  await site.stop("x");
  const [{ epoch }] = await site.nodes.a.value.get(replication).list();
  for (let ms = 400; ms < 3000; ms += 150) {
    await sim.restart("x");
    await sim.run(ms);
    await site.stop("x");
  }
  assert.ok((await site.nodes.a.value.get(replication).list())[0].epoch > epoch);
  await sim.restart("x");
  assert.equal(await count(site, { ifLost: "empty" }), 1);
});

scenario("an encrypted file is resumed once, and then only by a load", once, async (sim) => {
  Deno.env.set("MYCNET_STATE_KEY", new Uint8Array(32).toBase64());
  using _key = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
  const site = await Site.start(sim, "x");
  const plain = { version: undefined, module: undefined };
  await count(site, plain);
  await site.stop("x");
  await sim.restart("x");
  assert.equal(await count(site, plain), 1);
  sim.crash("x");
  await sim.restart("x");
  await sim.until(() => /"orders" is outdated.*memory load/.test(reasons(site)), 20_000);
  await assert.rejects(site.save("x"), { code: "memory_lost" });
  const [[, image]] = await filesOn(site, "x");
  assert.ok(!Buffer.from(image).includes(secret));
  await site.load("x", image);
  assert.equal(await count(site, plain), 1);
  await sim.until(() => !/outdated/.test(reasons(site)), 20_000);
});

scenario("the backup's file stands in for a damaged one", once, async (sim) => {
  const site = await Site.start(sim, "xy");
  await count(site);
  await site.stop("a");
  await Promise.all([..."xy"].map(site.stop));
  await sim.restart("x");
  const [[name, image]] = await filesOn(site, "x");
  await site.nodes.x.value.get(store).write(name, image.with(200, 9));
  await sim.restart("a");
  await sim.until(() => /cannot resume.*checksum/.test(reasons(site)), 30_000);
  await sim.restart("y");
  assert.equal(await count(site, { ifLost: "empty", saveOnStop: false }), 1);
  await sim.until(() => !/cannot resume/.test(reasons(site)), 20_000);

  for (const name of "axy") await site.stop(name);
  await sim.restart("x");
  assert.deepEqual(await filesOn(site, "x"), [], "with saveOnStop: false, nothing is written");
});
