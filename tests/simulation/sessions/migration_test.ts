// The route behind `mycnet sessions migrate` stores the states that no call has changed.
import assert from "node:assert/strict";
import { z } from "zod";
import { addCounts, emptyCounts } from "../../../plugins/shared/views/migration_views.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, byOwner, item, Items, keyOf, keysOf, once } from "../indexes/fixture.ts";
import { assertHeals } from "../liveness.ts";

async function migrate(items: Items, dryRun = false) {
  const total = emptyCounts();
  for (let after = ""; after !== undefined;) {
    const step = await items.route(
      "POST",
      "/migrate",
      `?${new URLSearchParams({ after, dryRun })}`,
    );
    addCounts(total, step);
    after = step.next;
  }
  return total;
}

extendedScenario(
  "it waits for the deploy, survives a crash and names a bad session",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner, byEmail }));
    await items.fill(40, (at) => ({ owner: "Ada", rank: at, email: `E${at}` }));
    const lowered = (it) => ({ ...it, owner: "ada", email: it.email.toLowerCase() });
    const failing = (it) => it.rank === 7 ? assert.fail("unlucky") : lowered(it);
    items.migrate = failing;
    const newer = items.definition = item({ byOwner, byEmail }, { stateVersion: 2 });
    await items.deploy(newer, items.hosts.slice(1));
    await assert.rejects(migrate(items), { code: "conflict", message: /"a" has state version 1/ });
    await items.deploy(newer, items.hosts.slice(0, 1));
    const failures = [{ key: keyOf(7), reason: "unlucky" }];
    const planned = { sessions: 40, migrated: 39, failed: 1, versions: { 1: 40 }, failures };
    assert.deepEqual([await migrate(items, true), await migrate(items, true)], [planned, planned]);

    const victim = [3, 2, 1].map((it) => items.ownerOf(it)).find((it) => it.name !== "a");
    const reached = Promise.withResolvers();
    items.migrate = (it) => {
      if (items.ownerOf(items.shardOf(keyOf(it.rank))) === victim) reached.resolve();
      return failing(it);
    };
    const [done] = await Promise.all([migrate(items), reached.promise.then(() => victim.crash())]);
    assert.deepEqual([done.versions, done.failures], [{ 1: 1, 2: 39 }, failures]);
    items.migrate = lowered;
    await victim.start();
    assert.deepEqual((await migrate(items)).versions, { 2: 40 });
    items.migrate = () => assert.fail("all states are stored");
    assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keysOf(40));
    await assert.rejects(items.set("new", { email: "e7" }), { code: "unique_violation" });
    assert.deepEqual([await items.check("byOwner"), await items.check("byEmail")], [[], []]);
    await assertHeals(sim, items.hosts);
  },
);

scenario("it takes turns with handlers and transactions", once, async (sim) => {
  const items = await Items.start(sim, "a", item({}, { shards: 1 }));
  await items.fill(3, () => ({ runs: 0 }));
  items.migrate = (it) => ({ runs: it.runs + 1 });
  await items.deploy(item({}, { shards: 1, stateVersion: 2 }));
  await items.node.transaction(async (tx) => {
    await tx.session(items.definition, keyOf(0)).set({ by: "transaction" });
    const call = items.session(keyOf(1)).slowSet({ by: "handler" });
    const [{ failures, migrated }] = await Promise.all([migrate(items), call]);
    assert.deepEqual([failures.map((it) => it.key), migrated], [[keyOf(0)], 1]);
  }, { timeout: "30s" });
  await items.set(keyOf(0), { isFree: true });
  assert.deepEqual(await Promise.all(keysOf(3).map((it) => items.session(it).get())), [
    { runs: 1, by: "transaction", isFree: true },
    { runs: 1, by: "handler" },
    { runs: 1 },
  ]);
});

scenario("it stores defaults, also large ones, and keeps timers", once, async (sim) => {
  const items = await Items.start(sim, "a", item({}, { shards: 1 }));
  await items.fill(140, (rank) => ({ rank }));
  await items.session(keyOf(0)).setLater({ fields: { hasFired: true }, after: 60_000 });
  let ids = 0;
  const text = z.string().default("x".repeat(40_000));
  const state = z.looseObject({ id: z.int().default(() => ids++), text });
  await items.deploy(item({}, { shards: 1, state }));
  assert.deepEqual([(await migrate(items)).migrated, (await migrate(items)).migrated], [140, 0]);
  const before = await items.session(keyOf(0)).get();
  await sim.run(60_000);
  assert.deepEqual(await items.session(keyOf(0)).get(), { ...before, hasFired: true });
  await assert.rejects(items.route("POST", "/migrate", "?after=x"), { code: "invalid_argument" });
});
