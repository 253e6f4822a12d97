// Restoring a backup into a new or a live cluster.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups, transactions } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { workflowOf } from "../workflows/fixture.ts";
import { assertHeals } from "../liveness.ts";
import { account, accountParts, Bank, numbered, once, patient } from "./fixture.ts";

const prices = ({ node }: Bank) => node.store("prices", z.int());
const flags = ({ node }: Bank) => node.store("a/flags", z.int(), { tier: "latent" });
const reasons = ({ hosts }: Bank) => hosts.flatMap((it) => it.value.health().reasons).join("\n");
const pay = ({ node }: Bank, idempotencyKey: string) =>
  node.transaction((tx) => tx.session(account, "bob").add(5), { idempotencyKey, ...patient });

extendedScenario(
  "everything comes back in a cluster of another size and name",
  once,
  async (sim) => {
    const old = await Bank.start(sim, "abc");
    await old.fill(numbered(300));
    await old.session("ada").add(10, { idempotencyKey: 'on"ce' });
    for (let event = 1; event <= 300; event++) await old.session("ada").announce(event);
    await old.session("ada").later({ method: "add", after: 120_000 });
    await old.session("large").note("x".repeat(1_000_000));
    await pay(old, "payment");
    await prices(old).set("tea", 3);
    await prices(old).set("offer", 2, { ttl: "2m" });
    await flags(old).set("x/y", 1);
    const [file, listed] = [await old.backUp(), await old.list()];
    for (const host of old.hosts) host.crash();

    const definition = defineSession("account", { ...accountParts, shards: 7 });
    const bank = await Bank.start(sim, "vwxy", { definition });
    const { types, stores } = await bank.restore(file);
    assert.deepEqual(types.map((it) => it.sessions), [303, 1]);
    assert.deepEqual(stores, [{ name: "prices", keys: 2 }, { name: "a/flags", keys: 1 }]);
    assert.deepEqual(await bank.list(), listed);
    assert.equal(await bank.session("ada").add(10, { idempotencyKey: 'on"ce' }), 10);
    assert.equal(await pay(bank, "payment"), 5);
    for await (const event of bank.session("ada").subscribe({ after: 99 })) {
      assert.deepEqual(event, { sequence: 100, value: 100 });
      break;
    }
    assert.deepEqual([await prices(bank).get("offer"), await flags(bank).get("x/y")], [2, 1]);
    assert.deepEqual(await bank.node.get(transactions).pending(), []);
    await sim.run(130_000);
    assert.equal(await bank.session("ada").add(0), 1010);
    assert.deepEqual((await prices(bank).list()).map((it) => it.key), ["tea"]);
    await assertHeals(sim, bank.hosts);
  },
);

scenario(
  "data is replaced only with overwrite, and only in the selected part",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "abc");
    await bank.fill(["ada", "eve"]);
    await prices(bank).set("tea", 3);
    const file = await bank.backUp();
    await bank.fill(["ada", "new"]);
    await bank.session("eve").close();
    await prices(bank).set("coffee", 4);
    const types = ["account"];
    for (const options of [{}, { types }, { types, key: "ada" }]) {
      await assert.rejects(bank.restore(file, options), { code: "already_exists" });
    }
    await assert.rejects(bank.restore(file, { types, key: "new" }), { code: "not_found" });
    await assert.rejects(bank.restore(file.slice(0, -1), { overwrite: true }), /truncated/);
    assert.deepEqual(await bank.balances(), { ada: 2, new: 1 });
    await bank.restore(file, { types, key: "eve" });
    await bank.restore(file, { types, key: "ada", overwrite: true });
    assert.deepEqual(await bank.balances(), { ada: 1, eve: 1, new: 1 });
    await bank.restore(file, { types, overwrite: true });
    assert.deepEqual(await bank.balances(), { ada: 1, eve: 1 });
    assert.equal(await prices(bank).get("coffee"), 4);
    await pay(bank, "later");
    await bank.restore(file, { overwrite: true });
    assert.equal(await prices(bank).get("coffee"), undefined);
    await pay(bank, "later");
    assert.deepEqual(await bank.balances(), { ada: 1, bob: 5, eve: 1 });
  },
);

scenario(
  "a subscriber cannot resume in the history that a restored key has lost",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "a");
    const ada = bank.session("ada");
    await ada.announce(1);
    const file = await bank.backUp();
    await ada.announce(2);
    await bank.restore(file, { types: ["account"], key: "ada", overwrite: true });
    for (const event of [3, 4]) await ada.announce(event);
    await assert.rejects(ada.subscribe({ after: 2 }).next(), { code: "not_found" });
  },
);

extendedScenario(
  "an interrupted restore serves nothing, and can be run again",
  once,
  async (sim) => {
    const old = await Bank.start(sim, "a");
    await old.fill(numbered(2000));
    await prices(old).set("tea", 3);
    const [file, another] = [await old.backUp(), await old.backUp()];
    const bank = await Bank.start(sim, "xyz");
    let loaded = 0;
    bank.restore(file, { onProgress: (done) => loaded = done }).catch(() => {});
    await sim.until(() => loaded > 0);
    for (const host of bank.hosts) host.crash();
    for (const host of bank.hosts) await host.start();
    await sim.run(20_000);
    await assert.rejects(bank.session("k00001").add(1), /is being restored/);
    await assert.rejects(bank.list({ timeout: "1s" }), /is being restored/);
    await assert.rejects(prices(bank).get("tea"), /are being restored/);
    await assert.rejects(bank.backUp(), /restore was interrupted/);
    await assert.rejects(bank.restore(another), { code: "conflict" });
    const oneKey = { types: ["account"], key: "k00001" };
    await assert.rejects(bank.restore(file, oneKey), /restore was interrupted/);
    await assert.rejects(bank.hosts[0].value.get(backups).unpause(), /restore was interrupted/);
    assert.match(reasons(bank), /run it again/);
    const waiting = bank.session("k01999").add(0, patient);
    await bank.restore(file);
    assert.equal(await waiting, 1);
    assert.deepEqual(await bank.list(), await old.list());
    await assertHeals(sim, bank.hosts);
  },
);

extendedScenario(
  "a restore loses no write, whenever a node crashes",
  { ...once, seeds: 10 },
  async (sim) => {
    const bank = await Bank.start(sim, "abc");
    for (const [a, b] of ["ab", "bc", "ac"]) {
      sim.link(a, b, { delay: { kind: "constant", ms: 10 } });
    }
    const keys = numbered(8);
    await bank.fill(keys, 1000);
    const file = await bank.backUp();
    await bank.fill([...keys, "new"], -1000);
    const { value: worker } = await bank.add("w", "rhizomorph");
    let isRunning = true;
    const writers = keys.map(async (key) => {
      // Once the restored balance was seen, it only rises.
      for (let last = 0; isRunning; await sim.run(20)) {
        const next = await worker.session(account, key).add(last < 1000 ? 0 : 1, patient);
        assert.ok(next >= last, `${key} went back from ${last} to ${next}`);
        last = next;
      }
    });
    let isDone = false;
    const first = bank.restore(file, { overwrite: true }).then(() => isDone = true, () => {});
    await sim.run(sim.random.float() * 600);
    const victim = sim.random.pick(bank.hosts);
    victim.crash();
    await victim.start();
    if (victim !== bank.hosts[0]) await first;
    await sim.run(12_000);
    const isOld = () => bank.session("new").add(0).then((it) => it !== 0);
    if (!isDone && (/being restored/.test(reasons(bank)) || await isOld())) {
      await bank.restore(file, { overwrite: true });
    }
    isRunning = false;
    await Promise.all(writers);
    assert.deepEqual((await bank.list()).map((it) => it.state.balance >= 1000 && it.key), keys);
    await assertHeals(sim, bank.hosts);
  },
);

extendedScenario("a paused restore fires nothing until it is unpaused", once, async (sim) => {
  let runs = 0;
  const setUp = (node) => node.cron("mail", "* * * * *", () => runs++);
  const old = await Bank.start(sim, "a", { setUp });
  await old.session("ada").later({ method: "add", after: 10_000 });
  const file = await old.backUp();
  old.hosts[0].crash();
  const bank = await Bank.start(sim, "xyz", { setUp });
  assert.equal((await bank.restore(file, { paused: true })).cronJobs, 1);
  runs = 0;
  for (const host of bank.hosts) await host.stop().then(() => host.start());
  await sim.run(130_000);
  assert.deepEqual([runs, await bank.session("ada").add(1)], [0, 1]);
  assert.match(reasons(bank), /restore --unpause/);
  await bank.node.get(backups).unpause();
  await sim.run(61_000);
  assert.deepEqual([runs > 0, await bank.session("ada").add(0)], [true, 1001]);
  await assertHeals(sim, bank.hosts);
});

scenario("a latent store's empty key is restored", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await flags(bank).set("", 1);
  const file = await bank.backUp();
  await flags(bank).delete("");
  await bank.restore(file);
  assert.equal(await flags(bank).get(""), 1);
});

scenario(
  "a long transaction does not hold up a restore, and runs again after it",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "a");
    await bank.fill(["ada", "bob"], 10);
    const file = await bank.backUp();
    const transfer = bank.node.transaction(async (tx) => {
      await tx.session(account, "ada").add(-1);
      await sim.run(1000);
      await tx.session(account, "bob").add(1);
    }, patient);
    await sim.run(100);
    await Promise.all([bank.restore(file, { overwrite: true }), transfer]);
    assert.deepEqual(await bank.balances(), { ada: 9, bob: 11 });
  },
);

scenario("a type that no node hosts is refused before anything changes", once, async (sim) => {
  const old = await Bank.start(sim, "a");
  await prices(old).set("tea", 3);
  const bank = await Bank.start(sim, "x", { definition: { ...account, name: "wallet" } });
  await assert.rejects(bank.restore(await old.backUp()), /"account", but no node hosts it/);
  assert.equal(await prices(bank).get("tea"), undefined);
});

scenario(
  "a cron run that was due between a backup and its restore is made up",
  once,
  async (sim) => {
    const due = new Date(Date.now() + 120_000);
    const pattern = `${due.getUTCMinutes()} ${due.getUTCHours()} * * *`;
    let runs = 0;
    const setUp = (node) => node.cron("billing", pattern, () => runs++);
    const old = await Bank.start(sim, "a", { setUp });
    const file = await old.backUp();
    old.hosts[0].crash();
    await sim.run(600_000);
    const bank = await Bank.start(sim, "x", { setUp });
    await bank.restore(file);
    await sim.run(120_000);
    assert.equal(runs, 1);
  },
);

scenario("a run that a restored cron job starts again has the same keys", once, async (sim) => {
  const due = new Date(Date.now() + 60_000);
  const billing = workflowOf({ shards: 1 });
  const keys = [];
  const setUp = (node) => {
    node.host(billing, (_, run) => run.step("charge", (step) => keys.push(step.idempotencyKey)));
    const pattern = `${due.getUTCMinutes()} ${due.getUTCHours()} * * *`;
    node.cron("billing", pattern, () => node.workflow(billing, "january").start(null));
  };
  const old = await Bank.start(sim, "a", { setUp });
  const file = await old.backUp();
  await sim.until(() => keys.length === 1, 90_000);
  old.hosts[0].crash();
  const bank = await Bank.start(sim, "x", { setUp });
  await bank.restore(file);
  await sim.until(() => keys.length === 2, 120_000);
  assert.equal(keys[1], keys[0]);
});
