// Queries by equality and range: what they find, in which order, and what they refuse.
import assert from "node:assert/strict";
import { indexLimits } from "../../../core/contracts/session_indexes.ts";
import { ShardParticipant } from "../../../plugins/data/shards/transactions/shard_participant.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, byOwner, byTag, item, Items, keyOf, keysOf, once } from "./fixture.ts";

extendedScenario(
  "a query pages through a range in both orders, from memory and from disk",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner }));
    await items.fill(900, (at) => ({ owner: `o${at % 3}`, rank: at - 450 }));
    for (const isOnDisk of [false, true]) {
      if (isOnDisk) await items.deploy(items.definition);
      const mine = keysOf(900, (at) => at % 3 === 1);
      assert.deepEqual(await items.keys("byOwner", { owner: "o1" }, { limit: 70 }), mine);
      const backward = await items.keys("byOwner", { owner: "o1" }, { limit: 70, order: "desc" });
      assert.deepEqual(backward, mine.toReversed());
      for (
        const [rank, from, to] of [
          [{ gt: -5, lte: 4 }, 446, 454],
          [{ gte: -5, lt: 4 }, 445, 453],
          [{ gte: 440 }, 890, 899],
          [{ gt: 3, lt: 3 }, 1, 0],
        ]
      ) {
        const expected = keysOf(900, (at) => at % 3 === 1 && at >= from && at <= to);
        assert.deepEqual(
          await items.keys("byOwner", { owner: "o1", rank }, { limit: 2 }),
          expected,
        );
        assert.equal(await items.index("byOwner", { owner: "o1", rank }).count(), expected.length);
      }
    }
    const first = await items.index("byOwner", { owner: "o2" }).first({ order: "desc" });
    assert.deepEqual([first.key, first.state], [keyOf(899), { owner: "o2", rank: 449 }]);
    assert.equal(await items.index("byOwner", { owner: "nobody" }).first(), undefined);
  },
);

scenario(
  "an index holds each kind of value, nested fields and the items of arrays",
  once,
  async (sim) => {
    const indexes = {
      byValue: { on: ["a.value"] },
      byTag,
      bySku: { on: ["lines.sku"] },
      all: { on: [], orderBy: "at" },
    };
    const items = await Items.start(sim, "a", item(indexes));
    const values = ["1", 1, 1n, true, new Date(1), null, "", "a b\0\ud800"];
    for (const [at, value] of values.entries()) await items.set(keyOf(at), { a: { value } });
    for (const [at, value] of values.entries()) {
      assert.deepEqual(await items.keys("byValue", { "a.value": value }), [keyOf(at)]);
    }
    await items.set("x y!", {
      tags: ["red", "red", "big"],
      lines: [{ sku: 1 }, { sku: 2 }, {}],
      at: new Date(5),
    });
    await items.set("x", { tags: ["red"], at: new Date(-5) });
    await items.set("z", { at: null });
    assert.deepEqual(await items.keys("byTag", { tags: "red" }), ["x", "x y!"]);
    assert.deepEqual(await items.keys("bySku", { "lines.sku": 2 }), ["x y!"]);
    assert.deepEqual(await items.keys("all", {}), ["z", "x", "x y!"]);
    assert.deepEqual(await items.keys("all", { at: { lt: new Date(0) } }), ["x"]);
    await items.set("x y!", { tags: ["big"] });
    assert.deepEqual(await items.keys("byTag", { tags: "red" }), ["x"]);
    assert.deepEqual(await items.keys("byTag", { tags: "big" }), ["x y!"]);
  },
);

scenario("timers, expiry and deletion keep an index correct", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byOwner }, { expireAfter: "1m" }));
  await items.fill(3, (rank) => ({ owner: "ada", rank }));
  await items.session(keyOf(0)).setLater({ fields: { owner: "bob" }, after: 1000 });
  await items.session(keyOf(1)).remove();
  await sim.run(2000);
  assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), [keyOf(2)]);
  assert.deepEqual(await items.keys("byOwner", { owner: "bob" }), [keyOf(0)]);
  await sim.run(80_000);
  assert.equal(await items.index("byOwner", { owner: "ada" }).count(), 0);
  assert.deepEqual(await items.check("byOwner"), []);
});

scenario(
  "a query waits for a prepared transaction that changes its result, and for no other",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner }));
    await items.fill(8, (rank) => ({ owner: rank < 7 ? "ada" : "eve", rank }));
    const { control } = ShardParticipant.prototype;
    const commits = Promise.withResolvers();
    ShardParticipant.prototype.control = async function (input, context) {
      if (input[0] === "commit") await commits.promise;
      return await control.call(this, input, context);
    };
    try {
      const moving = items.node.transaction(async (tx) => {
        for (const key of keysOf(7)) await tx.session(items.definition, key).set({ owner: "bob" });
      });
      await sim.run(300);
      assert.deepEqual(await items.keys("byOwner", { owner: "eve" }), [keyOf(7)]);
      const answers = [];
      const reads = ["ada", "bob"].map((owner) =>
        items.keys("byOwner", { owner }).then((it) => answers.push(it) && it)
      );
      await sim.run(300);
      assert.deepEqual(answers, []);
      commits.resolve();
      assert.deepEqual(await Promise.all(reads), [[], keysOf(7)]);
      await moving;
    } finally {
      ShardParticipant.prototype.control = control;
    }
  },
);

scenario("a change beyond a limit is refused whole, and names the index", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner, byTag, byEmail }));
  await items.set("k", { owner: "ada", rank: 1 });
  const tags = Array.from({ length: indexLimits.entries + 1 }, (_, at) => at);
  for (
    const [fields, code, message] of [
      [
        { owner: "é".repeat(513) },
        "too_large",
        /"byOwner".*"owner" has 1026 bytes; the limit is 1024/,
      ],
      [{ tags }, "too_large", /"byTag".*129 entries; the limit is 128/],
      [{ rank: { high: true } }, "invalid_argument", /"byOwner".*"rank" is not a string/],
      [{ email: ["a"] }, "invalid_argument", /"byEmail".*in an array/],
    ]
  ) {
    await assert.rejects(items.set("k", { ...fields, note: 1 }), { code, message });
    const inTransaction = items.node.transaction((tx) =>
      tx.session(items.definition, "k").set(fields)
    );
    await assert.rejects(inTransaction, { code, message });
  }
  assert.deepEqual(await items.session("k").get(), { owner: "ada", rank: 1 });
  await items.set("k", { tags: tags.slice(1) });
});

scenario("a malformed query names what is wrong", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  assert.throws(() => items.index("byOwnr", {}), /no index "byOwnr".*"byOwner"/);
  assert.throws(() => items.index("byOwner", {}), /"owner" is missing/);
  assert.throws(() => items.index("byOwner", { owner: {} }), /"owner" needs a string/);
  assert.throws(() => items.index("byOwner", { ownr: "a" }), /no field "ownr".*"owner"/);
  assert.throws(() => items.index("byOwner", { owner: "a", rank: 3 }), /"rank".*takes a range/);
  assert.throws(() => items.index("byOwner", { owner: "a", rank: { from: 3 } }), /"rank".*from/);
  const query = items.index("byOwner", { owner: "a" });
  await assert.rejects(query.page({ limit: 1001 }), /"limit" must be an integer from 1 to 1000/);
  await assert.rejects(query.page({ after: "k1" }), /"after" must be the "next"/);
  const undeclared = items.node.sessions(item({ byTag })).index("byTag", { tags: 1 });
  await assert.rejects(undeclared.page({ timeout: "2s" }), {
    code: "unavailable",
    message: /does not have the index "byTag"/,
    remedy: /declares the same index/,
  });
});

scenario("a page of large states ends early, and the next one continues it", once, async (sim) => {
  const items = await Items.start(sim, "ab", item({ byOwner }));
  for (let rank = 0; rank < 24; rank++) {
    await items.set(keyOf(rank), { owner: "ada", rank, text: "x".repeat(900_000) });
  }
  const { items: first } = await items.index("byOwner", { owner: "ada" }).page();
  assert.ok(first.length < 12);
  assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keysOf(24));
});

scenario(
  "a worker queries only with the permission to read sessions, but may host",
  once,
  async (sim) => {
    const items = await Items.start(sim, "a", item({ byEmail }));
    const worker = await items.add("w", "rhizomorph", true);
    await sim.run(30_000);
    assert.ok(
      [0, 1, 2, 3].some((it) => items.ownerOf(it) === undefined),
      "the worker leads a shard",
    );
    await items.fill(20, (at) => ({ email: `${at}` }));
    await assert.rejects(items.set("k", { email: "3" }), { code: "unique_violation" });
    const query = worker.value.sessions(items.definition).index("byEmail", { email: "none" });
    await assert.rejects(query.page(), { code: "permission_denied" });
    await assert.rejects(query.watch().next(), { code: "permission_denied" });
  },
);

scenario("an index of a memory-only type starts again with its shards", once, async (sim) => {
  const items = await Items.start(
    sim,
    "a",
    item({ byOwner }, { durability: "memory", ifLost: "empty" }),
  );
  await items.set("old", { owner: "ada", rank: 1 });
  await items.deploy(items.definition);
  await items.set("new", { owner: "ada", rank: 1 });
  assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), ["new"]);
});

scenario("the cursor of another index is refused", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner, byTag }));
  await items.fill(3, (at) => ({ owner: "ada", rank: at, tags: ["x"] }));
  const { next } = await items.index("byTag", { tags: "x" }).page({ limit: 1 });
  await assert.rejects(items.index("byOwner", { owner: "ada" }).page({ after: next }), {
    code: "invalid_argument",
    message: /an earlier page of this index/,
  });
});

scenario("a query waits for the first host of its type, until its timeout", once, async (sim) => {
  const items = new Items(sim, item({ byOwner }));
  items.hosts.push(await items.add("a", "sclerotia", false));
  await sim.run(2000);
  const query = items.index("byOwner", { owner: "ada" });
  await assert.rejects(query.count({ timeout: "1s" }), { code: "not_found" });
  await assert.rejects(query.watch({ timeout: "1s" }).next(), { code: "not_found" });
  await assert.rejects(query.count({ signal: AbortSignal.abort() }), { code: "aborted" });
  const pages = query.watch();
  const answers = Promise.all([query.count(), pages.next()]);
  await sim.run(2000);
  await items.add("b", "sclerotia");
  assert.deepEqual(await answers, [0, { done: false, value: [] }]);
  await pages.return();
});

scenario("a page is full even if one host has all its sessions", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byOwner }));
  const keys = keysOf(400, (at) => items.shardOf(keyOf(at)) === 0).slice(0, 50);
  for (const key of keys) await items.set(key, { owner: "ada", rank: 1 });
  const query = items.index("byOwner", { owner: "ada" });
  const page = await query.page({ limit: 40 });
  assert.deepEqual(page.items.map((it) => it.key), keys.slice(0, 40));
  const rest = await query.page({ limit: 40, after: page.next });
  assert.deepEqual([rest.items.map((it) => it.key), rest.next], [keys.slice(40), undefined]);
});
