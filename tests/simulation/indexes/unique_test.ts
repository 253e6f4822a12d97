// Unique indexes under concurrent calls, transactions, timers, failovers and losses.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { claimantsOf } from "../../../plugins/data/sessions/indexes/claims.ts";
import { encodeValue } from "../../../plugins/data/sessions/indexes/encoding.ts";
import { TypeIndexes } from "../../../plugins/data/sessions/indexes/type_indexes.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, item, Items, keyOf, keysOf, once } from "./fixture.ts";

const violation = { code: "unique_violation", details: { type: "item", index: "byEmail" } };
const few = { ...once, seeds: 3 };

scenario("of many sessions that want one value at once, exactly one gets it", few, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byEmail }));
  for (const email of ["a", "b", "c"]) {
    const calls = keysOf(60).map((it) => items.session(email + it).slowSet({ email }));
    const results = await Promise.allSettled(calls);
    const winners = keysOf(60, (at) => results[at].status === "fulfilled").map((it) => email + it);
    assert.equal(winners.length, 1);
    assert.ok(
      results.every((it) => it.status === "fulfilled" || it.reason.code === "unique_violation"),
    );
    assert.deepEqual(await items.keys("byEmail", { email }), winners);
  }
  assert.equal(items.slowRuns, 180, "each handler runs once");
  assert.equal(await items.node.sessions(items.definition).count(), 3);
});

scenario("a violation names the index, and changes nothing", once, async (sim) => {
  const items = await Items.start(
    sim,
    "abc",
    item({ byEmail, byName: { on: ["first", "last"], unique: true } }),
  );
  await items.set("ada", { email: "a", first: "A", last: "L" });
  await items.set("bob", { email: "b", first: "A", last: "M" });
  await assert.rejects(items.set("bob", { email: "a", age: 3 }), {
    ...violation,
    message: /"byEmail" of "item" is unique/,
  });
  await assert.rejects(items.set("bob", { email: "c", last: "L" }), {
    details: { type: "item", index: "byName" },
  });
  assert.deepEqual(await items.session("bob").get(), { email: "b", first: "A", last: "M" });
  await items.set("eve", { email: "c" });
  await items.fill(5, () => ({ email: null }));
  assert.deepEqual(await items.keys("byEmail", { email: null }), keysOf(5));
});

scenario(
  "a change, a deletion and an expiry free a value at once, and its claim soon",
  once,
  async (sim) => {
    const primaries = new Set();
    const { lead } = TypeIndexes.prototype;
    TypeIndexes.prototype.lead = function (primary) {
      const indexed = lead.call(this, primary);
      primaries.add(indexed);
      return indexed;
    };
    try {
      const items = await Items.start(sim, "abc", item({ byEmail }, { expireAfter: "1m" }));
      await items.set("a", { email: "x" });
      await items.set("a", { email: "y" });
      await items.set("b", { email: "x" });
      await items.session("b").remove();
      await items.set("c", { email: "x" });
      await assert.rejects(items.set("d", { email: "x" }), violation);
      await sim.run(80_000);
      for (const { term, indexes: { own } } of primaries.values().filter((it) => it?.term.isOpen)) {
        for (const email of ["x", "y"]) {
          assert.deepEqual(await claimantsOf(own, own.catalog.active[0], encodeValue(email)), []);
        }
        assert.deepEqual([...term.scan({ after: "x", before: "y" })], []);
      }
      await items.set("e", { email: "x" });
    } finally {
      TypeIndexes.prototype.lead = lead;
    }
  },
);

scenario(
  "a timer that would duplicate a value is retried until the value is free",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byEmail }));
    await items.set("a", { email: "x" });
    await items.session("b").setLater({ fields: { email: "x" }, after: 10 });
    await sim.run(3000);
    assert.deepEqual(await items.keys("byEmail", { email: "x" }), ["a"]);
    await items.session("a").remove();
    await sim.run(20_000);
    assert.deepEqual(await items.keys("byEmail", { email: "x" }), ["b"]);
  },
);

scenario("a transaction can move a value, but not give it to two sessions", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byEmail }));
  const run = (...steps) =>
    items.node.transaction(async (tx) => {
      for (const [key, email] of steps) await tx.session(items.definition, key).set({ email });
    });
  for (const other of keysOf(8)) {
    await run([`a${other}`, other]);
    await assert.rejects(run([other, other]), violation);
    await assert.rejects(run([other, "new"], [`b${other}`, "new"]), violation);
    await assert.rejects(run([`a${other}`, null], [other, other], [`a${other}`, other]), violation);
    assert.deepEqual(await items.keys("byEmail", { email: other }), [`a${other}`]);
    await run([`a${other}`, null], [other, other]);
    assert.deepEqual(await items.keys("byEmail", { email: other }), [other]);
  }
  assert.deepEqual(await items.keys("byEmail", { email: "new" }), []);
});

scenario("transactions that want each other's values do not deadlock", few, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byEmail }));
  const take = (name, emails) =>
    items.node.transaction(async (tx) => {
      for (const email of emails) {
        await tx.session(items.definition, name + email).set({ email });
        await sim.run(50);
      }
    });
  const sinceMs = sim.now;
  const results = await Promise.allSettled([take("a", ["x", "y"]), take("b", ["y", "x"])]);
  assert.deepEqual(results.map((it) => it.reason?.code).sort(), ["unique_violation", undefined]);
  assert.ok(sim.now - sinceMs < 2000);
});

extendedScenario(
  "values stay unique after the shards with their claims are lost",
  few,
  async (sim) => {
    const plugins = { "replication-log": { copies: 1, minCopies: 1 } };
    const items = await Items.start(sim, "abc", item({ byEmail }), plugins);
    await items.fill(40, (at) => ({ email: `e${at}` }));
    // The hosts that remain no longer declare the index, so the new shards have to learn of it.
    const definition = items.definition;
    await items.deploy(item());
    const lost = items.ownerOf(0);
    const kept = Array.from({ length: 40 }, (_, at) => at).filter((at) =>
      items.ownerOf(items.shardOf(keyOf(at))) !== lost
    );
    lost.crash();
    await sim.run(60_000);
    assert.notDeepEqual(await items.node.get(replicationLog).acceptLoss("item"), []);
    await items.until("byEmail");
    items.definition = definition;
    for (let at = 0; at < 40; at++) {
      const taking = items.set(`new${at}`, { email: `e${at}` });
      await (kept.includes(at) ? assert.rejects(taking, violation) : taking);
    }
    assert.deepEqual(await items.check("byEmail"), []);
  },
);
