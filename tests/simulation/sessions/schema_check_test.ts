// A schema that has changed without its `stateVersion` stops a rollout if stored states break it.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { formatRecord } from "../../../plugins/shared/node/cluster_format.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { item, Items, keyOf, once, patient } from "../indexes/fixture.ts";

const withState = (shape, parts = {}) =>
  item({}, { shards: 1, state: z.looseObject(shape), ...parts });
const loose = withState({});
const numeric = withState({ rank: z.int().optional() });
const blocks = (host) => host.value.health().reports.sessions?.blocksDeploy === true;

extendedScenario(
  "a host without the shard blocks before it lets a restart go on",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", loose);
    await items.set("eve", { rank: "secret" });
    const canary = items.hosts.find((it) => it !== items.ownerOf(0));
    const verdict = Promise.withResolvers();
    const slow = z.unknown().refine(() => verdict.promise);
    await items.deploy(withState({ rank: slow }), [canary]);
    assert.equal(canary.value.health().waitingFor, 'to check the stored states of "item"');
    verdict.resolve(false);
    await sim.until(() => blocks(canary));
    assert.notEqual(items.ownerOf(0), canary);
    assert.match(items.reasons, /the field "rank" is invalid in a session/);
    assert.doesNotMatch(items.reasons, /"eve"/);
    assert.ok(sim.logs.some((it) => it.fields?.key === "eve"));
    assert.doesNotMatch(items.reasons + JSON.stringify(sim.logs), /secret/);
    assert.equal(canary.value.health().waitingFor, undefined);

    const raised = withState({ rank: z.int() }, { stateVersion: 2 });
    for (const definition of [numeric, numeric, loose, numeric, raised]) {
      await items.deploy(definition, [canary]);
      assert.equal(blocks(canary), definition === numeric);
    }
  },
);

scenario("health does not quote a stored value from the error of migrate", once, async (sim) => {
  const items = await Items.start(sim, "a", loose);
  await items.set("eve", { link: "secret" });
  await items.deploy(withState({}, { stateVersion: 2 }));
  items.migrate = (state) => ({ link: new URL(state.link).href });
  await items.deploy(withState({ link: z.string().optional() }, { stateVersion: 2 }));
  assert.doesNotMatch(items.reasons, /secret/);
});

extendedScenario(
  "states beyond the sample block the next host too, until corrected",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", loose);
    await items.fill(600, (at) => ({ rank: at === 300 || at === 599 ? "x" : at }));
    await items.deploy(numeric, items.hosts.slice(1));
    assert.deepEqual(items.hosts.map(blocks), [false, true, true]);
    await items.set(keyOf(300), { rank: 1 });
    await sim.run(6000);
    assert.match(items.reasons, /is invalid in a session|is missing in a session/);
    assert.ok(sim.logs.some((it) => it.fields?.key === "k00599"));
    await items.session(keyOf(599)).remove(undefined, patient);
    await sim.run(6000);
    assert.equal(items.reasons, "");
  },
);

extendedScenario("a query that would miss the mismatched states fails", once, async (sim) => {
  const indexes = { byBan: { on: ["isBanned"] }, byRank: { on: ["rank"] } };
  const withBan = (isBanned) => item(indexes, { shards: 1, state: z.looseObject({ isBanned }) });
  const earlier = withBan(z.boolean().optional());
  const strict = withBan(z.boolean());
  const items = await Items.start(sim, "abc", earlier);
  await items.set("eve", { rank: 1 });
  const canary = items.hosts.find((it) => it !== items.ownerOf(0));
  const query = (definition, name, conditions) =>
    canary.value.sessions(definition).index(name, conditions);
  const refusal = { code: "conflict", message: /"byBan" of "item" could miss sessions/ };
  await items.deploy(strict, [canary]);
  await assert.rejects(query(strict, "byBan", { isBanned: false }).count(), refusal);
  assert.equal(await query(strict, "byRank", { rank: 1 }).count(), 1);
  assert.equal(await query(earlier, "byBan", { isBanned: false }).count(), 0);

  await items.deploy(strict);
  await assert.rejects(query(strict, "byBan", { isBanned: false }).page(), refusal);
  const where = { index: "byBan", where: { isBanned: false } };
  await assert.rejects(canary.value.sessions(strict).deleteMany(where), refusal);
  await items.set("eve", { isBanned: false });
  await sim.run(6000);
  assert.equal(await query(strict, "byBan", { isBanned: false }).count(), 1);
});

extendedScenario(
  "the last host finds what old code has stored during the deploy",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", loose);
    const last = items.ownerOf(0);
    await items.deploy(numeric, items.hosts.filter((it) => it !== last));
    await items.set("late", { rank: "x" });
    await items.deploy(numeric, [last]);
    assert.ok(blocks(last));
  },
);

scenario("a worker that may not list sessions checks them as a host", once, async (sim) => {
  const items = await Items.start(sim, "a", loose);
  await items.set("eve", { rank: "x" });
  items.definition = numeric;
  const worker = await items.add("w", "rhizomorph", true);
  await sim.until(() => blocks(worker));
});

extendedScenario("a new worker does not end the check while old hosts run", once, async (sim) => {
  const parts = { shards: 8 };
  const items = await Items.start(sim, "abc", withState({}, parts));
  await items.set("eve", { rank: 1 });
  items.definition = withState({ rank: z.int().optional() }, parts);
  await items.add("w", "rhizomorph", true);
  await sim.run(10_000);
  // The worker refuses those of its own shards.
  await Promise.allSettled([..."abcdefgh"].map((key) => items.set(key, { rank: "x" })));
  await items.deploy(items.definition, items.hosts.slice(0, 3));
  assert.match(items.reasons, /the field "rank" is invalid in a session/);
});

scenario("a restart, a return and an upgrade read no state", once, async (sim) => {
  let reads = 0;
  const counted = () => withState({ rank: z.unknown().refine((it) => ++reads && it !== "x") });
  const items = await Items.start(sim, "a", numeric);
  await items.set("eve", { rank: 1 });
  await items.deploy(counted());
  assert.equal(reads, 1);
  await items.deploy(counted());
  await items.deploy(loose);
  await items.set("eve", { rank: "x" });
  await items.deploy(counted());
  assert.deepEqual([reads, items.reasons], [1, ""]);

  // An older cluster has no record of its schemas.
  const then = [{ table: shardsTable, key: "item/schemas" }];
  const compared = [{ ...formatRecord, revision: 0 }];
  await items.node.get(coordination).commit({ if: compared, then, else: then });
  await items.deploy(counted());
  assert.deepEqual([reads, items.reasons], [1, ""]);
});
