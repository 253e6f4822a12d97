// Each record that something was done goes back exactly when its effect does, or work waits.
import assert from "node:assert/strict";
import { Outbox } from "../../../plugins/data/shards/outbox/outbox.ts";
import { scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { account, mails, patient, payout, Shop } from "./shop.ts";

const selections = {
  whole: {},
  type: { types: ["account"] },
  key: { types: ["account"], key: "ada" },
  workflow: { types: ["payout"] },
  both: { types: ["payout", "account"] },
};

/** Declares a scenario for each selection that has an expectation. */
function across(record: string, expectations: object, script): void {
  for (const [name, expected] of Object.entries(expectations)) {
    scenario(`${record} agrees with its effect after a restore: ${name}`, once, async (sim) => {
      const shop = await Shop.start(sim);
      await shop.node.session(account, "ada").add(1000);
      const restore = (file) => shop.restore(file, selections[name]);
      assert.deepEqual(await script(shop, restore), expected);
    });
  }
}

const pay = (shop: Shop, id: string, more = {}) =>
  shop.node.workflow(payout, id).start({
    from: "bank",
    to: "ada",
    amount: 1,
    after: "20s",
    ...more,
  });
const stateOf = async (run) => (await run.get()).state;

across(
  "a call's idempotency key",
  { whole: 1011, type: 1011, key: 1011, workflow: 1011 },
  async (shop, restore) => {
    const ada = shop.node.session(account, "ada");
    await ada.add(10, { idempotencyKey: "before" });
    const file = await shop.backUp();
    await ada.add(1, { idempotencyKey: "after" });
    await restore(file);
    await ada.add(10, { idempotencyKey: "before" });
    await ada.add(1, { idempotencyKey: "after" });
    return await shop.balance("ada");
  },
);

across("a transaction's idempotency key", {
  whole: [1001, false],
  type: [1000, true],
  key: [1000, true],
  workflow: [1001, false],
}, async (shop, restore) => {
  const add = () =>
    shop.node.transaction((tx) => tx.session(account, "ada").add(1), {
      idempotencyKey: "k",
      ...patient,
    });
  const file = await shop.backUp();
  await add();
  const { warnings } = await restore(file);
  await add();
  return [await shop.balance("ada"), /still count as used/.test(warnings)];
});

across("a step's commit", {
  whole: [1001, "completed"],
  type: [1000, "completed"],
  key: [1000, "completed"],
  workflow: [1001, "stuck"],
  both: [1000, "stuck"],
}, async (shop, restore) => {
  const run = await pay(shop, "r");
  const file = await shop.backUp();
  await run.result();
  await restore(file);
  await shop.sim.run(30_000);
  return [await shop.balance("ada"), await stateOf(run)];
});

across("the undo of a step", {
  type: [1000, "stuck", 999],
  key: [1000, "stuck", 999],
  workflow: [1001, "stuck", 1001],
}, async (shop, restore) => {
  const run = await pay(shop, "r", { confirms: true });
  const file = await shop.backUp();
  await shop.sim.run(30_000);
  await restore(file);
  await run.cancel();
  await shop.sim.run(10_000);
  const seen = [await shop.balance("ada"), await stateOf(run)];
  if (seen[1] === "stuck") await run.retry();
  await shop.sim.run(10_000);
  return [...seen, await shop.balance("ada")];
});

across(
  "an undelivered job",
  { whole: [0, 1, 0, 1], type: [0, 1], key: [0, 1] },
  async (shop, restore) => {
    const { sim, node } = shop;
    const queue = node.queue(mails);
    await queue.add("first", { delay: "1d" });
    const { committed } = Outbox.prototype;
    Outbox.prototype.committed = () => {};
    for (const id of [0, 1]) {
      await node.session(account, "ada").order(id).finally(() => sim.run(100));
    }
    const file = await shop.backUp().finally(() => Outbox.prototype.committed = committed);
    await node.session(account, "ada").order(2);
    await sim.run(10_000);
    await restore(file);
    await sim.run(10_000);
    return shop.sent.filter((it) => it !== 2);
  },
);

across("a job's id", { whole: ["x", "x"], type: ["x"], key: ["x"] }, async (shop, restore) => {
  const queue = shop.node.queue(mails);
  const file = await shop.backUp();
  await queue.result((await queue.add("x", { id: "x" })).id);
  await restore(file);
  await queue.result((await queue.add("x", { id: "x" })).id);
  return shop.sent;
});

across(
  "a signal's idempotency key",
  { whole: "completed", both: "completed" },
  async (shop, restore) => {
    const run = await pay(shop, "r", { confirms: true, after: "1s" });
    await shop.sim.run(5000);
    const file = await shop.backUp();
    await run.signal("go", null, { idempotencyKey: "k" });
    await restore(file);
    await run.signal("go", null, { idempotencyKey: "k" });
    await shop.sim.run(5000);
    return await stateOf(run);
  },
);

scenario(
  "only the runs that have committed since the backup wait for an operator",
  once,
  async (sim) => {
    const shop = await Shop.start(sim);
    const paid = await pay(shop, "paid");
    const sleeping = await pay(shop, "sleeping", { after: "2m", amount: 10 });
    const file = await shop.backUp();
    await paid.result();
    // The second restore must not take the first one's runs for untouched.
    for (const dryRun of [true, false, false]) {
      const { warnings } = await shop.restore(file, { types: ["payout"], dryRun });
      assert.match(`${warnings}`, /since the backup: "paid"\./);
    }
    await sleeping.result();
    await assert.rejects(paid.result(), /restored without its sessions/);
    assert.equal(await shop.balance("ada"), 11);
    await paid.retry();
    await paid.result();
    assert.equal(await shop.balance("ada"), 12);
  },
);

scenario("after an interrupted restore of a workflow, all its runs wait", once, async (sim) => {
  const shop = await Shop.start(sim);
  const run = await pay(shop, "r");
  const file = await shop.backUp();
  await run.result();
  await shop.interrupt(file, { types: ["payout"] });
  await shop.restore(file, { types: ["payout"] });
  await assert.rejects(run.result(), { code: "run_stuck" });
  assert.equal(await shop.balance("ada"), 1);
});
