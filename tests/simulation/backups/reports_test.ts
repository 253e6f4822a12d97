// Problems that were reported for the backups of other systems, and their relatives in mycnet.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { account, accountParts, Bank, numbered, once } from "./fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

const overwrite = { overwrite: true };
const withShards = (shards) => ({
  definition: defineSession("account", { ...accountParts, shards }),
});
const prices = ({ node }: Bank) => node.store("prices", z.int());

function linkAll(sim: Simulation, conditions): void {
  for (const [a, b] of ["ab", "bc", "ac"]) sim.link(a, b, conditions);
}

/** Returns a string that hardly compresses. */
function noise({ random }: Simulation, length: number): string {
  return new Uint8Array(0.75 * length).map(() => random.below(256)).toBase64();
}

// https://github.com/etcd-io/etcd/issues/14303
scenario("no subscriber resumes in the history that a restore undid", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const sessions = [bank.session("ada"), bank.session("new")];
  await sessions[0].announce(1);
  const file = await bank.backUp();
  for (const it of sessions) for (const event of [2, 3]) await it.announce(event);
  await bank.restore(file, overwrite);
  for (const it of sessions) for (const event of [4, 5, 6]) await it.announce(event);
  for (const it of sessions) {
    await assert.rejects(it.subscribe({ after: 2 }).next(), { code: "not_found" });
  }
});

// https://github.com/hashicorp/consul/issues/3002
// https://github.com/ioBroker/ioBroker.js-controller/issues/1796
extendedScenario("no later value or expiry time outlives a restore", once, async (sim) => {
  const bank = await Bank.start(sim, "abc");
  const flags = (at) => bank.hosts[at].value.store("flags", z.int(), { tier: "latent" });
  await flags(0).set("on", 1);
  await prices(bank).set("tea", 1);
  await prices(bank).set("offer", 1, { ttl: "5s" });
  const file = await bank.backUp();
  bank.hosts[1].clock.step(20_000);
  await flags(1).set("on", 2);
  await prices(bank).set("tea", 2, { ttl: "40s" });
  await prices(bank).set("offer", 2);
  await sim.run(6000);
  await bank.restore(file, overwrite);
  await sim.run(45_000);
  assert.deepEqual((await prices(bank).list()).map((it) => [it.key, it.value]), [["tea", 1]]);
  assert.equal(await flags(1).get("on"), 1);
});

// https://github.com/cockroachdb/cockroach/issues/67529
scenario("stores larger than a transaction are restored", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const store = bank.node.store("pages", z.string());
  for (const key of numbered(40)) await store.set(key, "x".repeat(65_000));
  for (const key of numbered(300)) await store.set(key.padEnd(256, "語"), "", { ttl: "1h" });
  await bank.restore(await bank.backUp(), overwrite);
  assert.equal((await store.list()).length, 340);
});

// https://github.com/pingcap/tidb/issues/41805
extendedScenario("large states change during a backup, and are restored", once, async (sim) => {
  const bank = await Bank.start(sim, "a", withShards(1));
  const keys = numbered(20);
  for (const key of keys) await bank.session(key).note("x".repeat(1_040_000));
  const parts = bank.node.get(backups).take();
  const start = (await parts.next()).value;
  for (const key of keys) await bank.session(key).add(1);
  await bank.restore([start, ...await Array.fromAsync(parts)], overwrite);
  assert.deepEqual(Object.values(await bank.balances()), keys.map(() => 0));
});

// https://github.com/nats-io/nats-server/issues/5122
scenario("a node behind a link of 1 Mbit/s backs up and restores", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const notes = noise(sim, 1_000_000);
  for (const key of numbered(8)) await bank.session(key).note(notes);
  const { take, restore } = (await bank.add("z", "sclerotia", false)).value.get(backups);
  await sim.run(5000);
  sim.link("a", "z", { bytesPerSecond: 125_000 });
  const file = await Array.fromAsync(take());
  await restore(() => file, overwrite);
  assert.equal(await bank.node.sessions(account).count(), 8);
});

extendedScenario("hosts that are linked at 2 Mbit/s back up and restore", once, async (sim) => {
  const bank = await Bank.start(sim, "abc");
  const [notes, pages] = [noise(sim, 60_000), bank.node.store("pages", z.string())];
  for (const key of numbered(60)) {
    await Promise.all([pages.set(key, notes), bank.session(key).note(notes)]);
  }
  linkAll(sim, { bytesPerSecond: 250_000 });
  const { take, restore } = bank.hosts[1].value.get(backups);
  const file = await Array.fromAsync(take());
  await restore(() => file, overwrite);
  assert.equal(await bank.node.sessions(account).count(), 60);
});

// https://github.com/cockroachdb/cockroach/issues/148088
extendedScenario(
  "a restore that is cancelled at any moment serves on, or says so",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "abc");
    linkAll(sim, { delay: { kind: "constant", ms: 10 } });
    await bank.fill(numbered(8));
    const [file, before] = [await bank.backUp(), await bank.balances()];
    const { restore } = bank.hosts[1].value.get(backups);
    for (let ms = 0, isDone = false; !isDone; ms += 15) {
      const cancelled = new AbortController();
      const outcome = restore(() => file, { ...overwrite, signal: cancelled.signal })
        .then(() => void (isDone = true), (error) => error.message);
      await sim.run(ms);
      cancelled.abort();
      if (/was interrupted/.test(await outcome)) await bank.restore(file);
      assert.deepEqual(await bank.balances(), before);
    }
  },
);

// https://github.com/tikv/tikv/issues/19832
scenario("a cancelled backup frees its lock and rows, even if unread", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await bank.fill(numbered(50));
  const { bytes } = bank.node.sessions(account);
  const [before, cancelled] = [await bytes(), new AbortController()];
  const parts = bank.node.get(backups).take({ signal: cancelled.signal });
  await parts.next();
  await bank.fill(numbered(50));
  cancelled.abort();
  await sim.run(15_000);
  assert.equal(await bytes(), before);
  await bank.backUp();
  await assert.rejects(Array.fromAsync(parts), { code: "aborted" });
});

// https://github.com/ok/mirall/pull/238
// https://github.com/hashicorp/consul/issues/4738
scenario("every name that can be written is listed and restored", once, async (sim) => {
  const [old, bank] = [await Bank.start(sim, "a"), await Bank.start(sim, "x")];
  const names = [
    "ÿ",
    "Ā",
    "\uffff",
    "😀",
    "\ufeffa",
    "\ud800",
    '"\\',
    "\0",
    "\u2028",
    "%2F/",
    "n".repeat(200),
    "n".repeat(250),
    "n".repeat(254),
    "__proto__",
  ];
  const checks = [];
  for (const name of names) {
    for (const tier of ["primary", "latent"]) {
      for (const [store, key] of [[name, "k"], ["s", name]]) {
        const open = ({ node }) => node.store(store, z.int(), { tier });
        await Promise.try(() => open(old).set(key, 1))
          .then(() => checks.push([tier, store, key, () => open(bank).get(key)]), () => {});
      }
    }
    for (const [key, idempotencyKey] of [[`p${name}`, "k"], [`q${checks.length}`, name]]) {
      const add = (it) => it.session(key).add(1, { idempotencyKey });
      await Promise.try(add, old).then(
        () => checks.push([key, idempotencyKey, () => add(bank)]),
        () => {},
      );
    }
  }
  await bank.restore(await old.backUp());
  assert.ok(checks.length > 4 * names.length);
  for (const check of checks) assert.equal(await check.pop()(), 1, JSON.stringify(check));
  assert.equal(
    (await bank.list({ prefix: "p" })).length,
    (await old.list()).filter((it) => it.key[0] === "p").length,
  );
});

// https://github.com/cockroachdb/cockroach/issues/53375
scenario("a cron job that runs during a backup and its restore runs again", once, async (sim) => {
  let runs = 0;
  const setUp = (node) => node.cron("mail", "* * * * *", () => (runs++, sim.run(10_000)));
  const bank = await Bank.start(sim, "a", { setUp });
  await sim.until(() => runs === 1, 70_000);
  const file = await bank.backUp();
  await sim.until(() => runs === 2, 70_000);
  await bank.restore(file, overwrite);
  await sim.run(40_000);
  assert.equal(runs, 2, "a past run was repeated");
  await sim.run(40_000);
  assert.equal(runs, 3);
});

scenario("writes that wait for a restore keep their order", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await prices(bank).set("tea", 0);
  const restored = bank.restore(await bank.backUp(), overwrite);
  const [writes, order] = [[], []];
  for (let price = 0; price < 30; price++) {
    writes.push(prices(bank).set("tea", price).then(() => order.push(price)));
    await sim.run(45);
  }
  await Promise.all([restored, ...writes]);
  assert.deepEqual(order, [...order.keys()]);
});

scenario("a restore leaves bound values alone", once, async (sim) => {
  const [old, bank] = [await Bank.start(sim, "a"), await Bank.start(sim, "x")];
  const store = ({ node }, bound) => node.store("sites", z.int(), { tier: "latent", bound });
  await store(old, false).set("default", 1);
  await store(bank, true).set("x", 2);
  await bank.restore(await old.backUp());
  assert.equal((await store(bank, false).list()).length, 2);
});

scenario("a latent key that a restore keeps is never missing", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const flags = bank.node.store("flags", z.int(), { tier: "latent" });
  await flags.set("on", 1);
  const file = await bank.backUp();
  await flags.set("later", 1);
  let reads = 0;
  const failing = () => reads++ === 0 ? file : [];
  await assert.rejects(bank.node.get(backups).restore(failing, overwrite), /was interrupted/);
  assert.equal(await flags.get("on"), 1);
  await bank.restore(file);
  assert.deepEqual((await flags.list()).map((it) => it.key), ["on"]);
});

scenario("latent stores beyond one writer's quota are refused up front", once, async (sim) => {
  const options = { plugins: { spores: { maxRecords: 100 } } };
  const [old, bank] = [await Bank.start(sim, "ab", options), await Bank.start(sim, "x", options)];
  for (const { name, value } of old.hosts) {
    const flags = value.store("flags", z.int(), { tier: "latent" });
    for (const key of numbered(30)) await flags.set(name + key, 1);
  }
  await sim.run(2000);
  await assert.rejects(bank.restore(await old.backUp()), { code: "too_large" });
  assert.equal(await bank.session("ada").add(1), 1);
});

scenario("switching backups off does not interrupt a restore", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await prices(bank).set("tea", 1);
  const restored = bank.restore(await bank.backUp(), overwrite);
  await sim.run(500);
  const config = { plugins: { "mycnet.backups": false } };
  assert.equal((await bank.node.reconfigure(config)).pending.length, 1);
  await restored;
  assert.deepEqual((await bank.node.reconfigure(config)).pending, []);
});

scenario("a restore that cannot reopen the data says to run it again", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await prices(bank).set("tea", 1);
  const file = await bank.backUp();
  const failed = assert.rejects(bank.restore(file, overwrite), /was interrupted/);
  await sim.run(500);
  await restartPlugins(bank.node);
  await failed;
  await bank.restore(file, overwrite);
  assert.equal(await prices(bank).get("tea"), 1);
});

scenario("a new cluster keeps the event numbers if its restore is repeated", once, async (sim) => {
  const [old, bank] = [await Bank.start(sim, "a"), await Bank.start(sim, "x", withShards(1))];
  for (const key of ["ada", "bob", "bob"]) await old.session(key).announce(7);
  const file = await old.backUp();
  const onProgress = (done, total) => assert.ok(done < total);
  await assert.rejects(bank.restore(file, { onProgress }), /was interrupted/);
  await bank.restore(file);
  for await (const { sequence } of bank.session("ada").subscribe({ after: 0 })) {
    assert.equal(sequence, 1);
    break;
  }
});
