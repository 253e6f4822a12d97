// A restore checks first, and always leaves a way out.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { coordination, databases, replicationLog } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { numbered, once } from "./fixture.ts";
import { account, bonus, hostAccounts, Shop } from "./shop.ts";

const heals = (shop: Shop, copies = 1) => assertHeals(shop.sim, shop.cluster.hosts, { copies });
const failed = ({ checks }) =>
  checks.filter((it) => it.outcome === "failed").map((it) => it.subject);
const names = (data) => data.map((it) => it.name).sort();

extendedScenario(
  "a dry run reports every check and the scope, and changes nothing",
  once,
  async (sim) => {
    const shop = await Shop.start(sim, "abc");
    await shop.node.session(account, "ada").add(1);
    await shop.node.store("prices", z.int()).set("tea", 3);
    const file = await shop.backUp();
    await shop.node.session(account, "ada").add(1);
    await hostAccounts(shop.node, bonus).whenReady();
    await shop.cluster.hosts[1].value.store("later", z.int()).set("x", 1);
    shop.cluster.hosts[2].value.get(databases).freeBytes = () => 10;

    const report = await shop.restore(file, { overwrite: false, dryRun: true });
    assert.deepEqual(failed(report), ["the present data", 'disk space on "c"']);
    assert.match(report.checks.at(-3).detail, /does not fit on "c".*Make room/);
    assert.deepEqual(names(report.replaced), ["account", "mycnet.queues", "payout", "prices"]);
    assert.deepEqual(names(report.leftAlone), ["bonus", "later"]);
    await assert.rejects(shop.restore(file), { code: "too_large", remedy: /^Nothing was changed/ });
    assert.equal(await shop.balance("ada"), 2);

    shop.cluster.hosts[2].value.get(databases).freeBytes = () => 1e9;
    assert.deepEqual(failed(await shop.restore(file, { dryRun: true })), []);
    assert.equal(await shop.balance("ada"), 2);
    assert.deepEqual(names((await shop.restore(file)).leftAlone), ["bonus", "later"]);
    assert.equal(await shop.balance("ada"), 1);
  },
);

scenario("states that no host can read are refused, also for one key", once, async (sim) => {
  const { version, methods } = account;
  const newer = defineSession("account", {
    version,
    methods,
    shards: 3,
    state: z.int(),
    stateVersion: 2,
  });
  const old = await Shop.start(sim, "a", 1, (node) => hostAccounts(node, newer));
  await old.node.session(newer, "ada").add(1);
  const file = await old.backUp();
  const shop = await Shop.start(sim, "x");
  await shop.node.session(account, "ada").add(5);
  for (const options of [{}, { types: ["account"] }, { types: ["account"], key: "ada" }]) {
    await assert.rejects(
      shop.restore(file, options),
      /stateVersion 2, but its hosts read only up to 1/,
    );
  }
  assert.equal(await shop.balance("ada"), 5);
});

for (const tier of ["primary", "latent"]) {
  scenario(
    `a ${tier} store that was empty is emptied, but only with overwrite`,
    once,
    async (sim) => {
      const shop = await Shop.start(sim);
      const refunds = shop.node.store("refunds", z.int(), { tier });
      const file = await shop.backUp();
      await refunds.set("order", 70);
      assert.deepEqual(names((await shop.restore(file, { overwrite: false })).leftAlone), [
        "refunds",
      ]);
      assert.equal(await refunds.get("order"), 70);
      await shop.restore(file);
      assert.equal(await refunds.get("order"), undefined);
    },
  );
}

/** Interrupts the restore of a file that has a further type and store. Returns the earlier file. */
async function interruptWrongFile(shop: Shop) {
  const limits = shop.node.store("limits", z.int());
  await limits.set("daily", 5);
  await shop.node.session(account, "ada").add(1);
  const good = await shop.backUp();
  const hosted = hostAccounts(shop.node, bonus);
  await shop.node.session(bonus, "ada").add(1);
  await shop.node.store("offers", z.int()).set("tea", 1);
  const wrong = await shop.backUp();
  await shop.interrupt(wrong);
  const assertRestored = async () => {
    assert.deepEqual([await shop.balance("ada"), await limits.get("daily")], [1, 5]);
    assert.equal(await shop.node.store("offers", z.int()).get("tea"), undefined);
  };
  return { good, wrong, hosted, assertRestored };
}

scenario("after an interruption, a file with fewer types is restored", once, async (sim) => {
  const shop = await Shop.start(sim);
  const { good, assertRestored } = await interruptWrongFile(shop);
  await assert.rejects(shop.restore(good, { overwrite: false }), { code: "conflict" });
  assert.match(`${(await shop.restore(good)).warnings}`, /"bonus" is emptied/);
  await assertRestored();
  assert.equal(await shop.balance("ada", bonus), 0);
  await heals(shop);
  await shop.backUp();
});

scenario(
  "a half-loaded type that nobody hosts stays closed until it is dropped",
  once,
  async (sim) => {
    const shop = await Shop.start(sim);
    const { good, hosted, assertRestored } = await interruptWrongFile(shop);
    await hosted[Symbol.asyncDispose]();
    await sim.run(10_000);
    assert.match(`${(await shop.restore(good)).warnings}`, /left "bonus" closed/);
    await assertRestored();
    await assert.rejects(shop.backUp(), /interrupted, so "bonus" may not be whole/);
    await shop.node.get(replicationLog).drop("bonus");
    await hostAccounts(shop.node, bonus).whenReady();
    await shop.backUp();
    await heals(shop);
  },
);

scenario(
  "an interrupted restore is completed type by type, from several files",
  once,
  async (sim) => {
    const shop = await Shop.start(sim);
    const { good, wrong } = await interruptWrongFile(shop);
    const { warnings } = await shop.restore(good, { types: ["account"] });
    assert.match(`${warnings}`, /left .*"bonus".* the stores closed/);
    assert.equal(await shop.balance("ada"), 1);
    await assert.rejects(shop.node.session(bonus, "ada").add(0), /is being restored/);
    await shop.restore(wrong, { types: ["bonus"] });
    assert.doesNotMatch(`${(await shop.restore(good)).warnings}`, /bonus/);
    assert.equal(await shop.balance("ada", bonus), 1);
    await heals(shop);
  },
);

extendedScenario("overwrite gives up the shards of a host that is gone", once, async (sim) => {
  const shop = await Shop.start(sim, "abc", 1);
  const keys = numbered(20);
  for (const key of keys) await shop.node.session(account, key).add(1);
  const file = await shop.backUp();
  shop.cluster.hosts.pop().crash();
  await sim.run(30_000);
  assert.match(
    `${(await shop.restore(file, { dryRun: true })).warnings}`,
    /shards of "account" are given up/,
  );
  assert.match(shop.cluster.reasons, /account/);
  const outcomes = await Promise.allSettled(keys.map((key) => shop.balance(key)));
  const lostKey = keys[outcomes.findIndex((it) => it.status === "rejected")];
  await assert.rejects(
    shop.restore(file, { types: ["account"], key: lostKey }),
    /have no working copy: \d/,
  );
  await shop.restore(file);
  for (const key of keys) assert.equal(await shop.balance(key), 1);
  await shop.backUp();
});

scenario("a restore does not take the schedule of backups back", once, async (sim) => {
  const shop = await Shop.start(sim);
  const engine = shop.node.get(coordination);
  const record = { table: "cron", key: "job:mycnet.backups" };
  await engine.commit({ then: [{ ...record, value: Uint8Array.of(1) }] });
  const file = await shop.backUp();
  await engine.commit({ then: [{ ...record, value: Uint8Array.of(2) }] });
  await shop.restore(file);
  const { entries: [{ value }] } = await engine.read(record.table, { key: record.key });
  assert.deepEqual([...value], [2], "a missed backup would start, and delete the oldest");
});
