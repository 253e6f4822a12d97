// Queries with several values, offsets, totals and chosen fields, compared with a plain array.
import assert from "node:assert/strict";
import { z } from "zod";
import { anyOf } from "../../../mod.ts";
import { Random } from "../../../simulator/random.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, byOwner, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const byTags = { on: ["tags", "kind"], orderBy: "rank" };
const keysIn = (entries) => entries.map((it) => it.key);

/** Compares random queries of some sessions with the same operations on an array. */
async function compareQueries(sessions, rows, random: Random, rounds: number): Promise<void> {
  const some = (most: number, below: number) =>
    Array.from({ length: random.below(most + 1) }, () => random.below(below));
  for (let round = 0; round < rounds; round++) {
    const tags = some(12, 9);
    const kinds = random.chance(0.7) ? [0, 1] : some(2, 3);
    const lowest = random.chance(0.7) ? 0 : random.below(200);
    const order = random.chance(0.5) ? "asc" : "desc";
    const isByTags = random.chance(0.6);
    const rank = { gte: lowest };
    const query = isByTags
      ? sessions.index("byTags", { tags: anyOf(tags), kind: anyOf(kinds), rank })
      : sessions.index("byOwner", { owner: "ada", rank });
    const hasValues = (it) => it.tags.some((tag) => tags.includes(tag)) && kinds.includes(it.kind);
    const expected = rows
      .filter(({ state }) => state.rank >= lowest && (!isByTags || hasValues(state)))
      .sort((a, b) => a.state.rank - b.state.rank || (a.key < b.key ? -1 : 1));
    if (order === "desc") expected.reverse();

    const limit = 1 + random.below(30);
    const offset = [0, random.below(50), random.below(expected.length + 40)][random.below(3)];
    const options = { ...patient, order, limit, count: true };
    const page = await query.page({ ...options, offset, fields: ["rank", "absent"] });
    const cut = expected.map(({ key, state }) => [key, { rank: state.rank }]);
    const what = JSON.stringify({ round, isByTags, order, limit, offset });
    const end = offset + limit;
    assert.deepEqual(page.items.map((it) => [it.key, it.state]), cut.slice(offset, end), what);
    assert.deepEqual([page.total, page.next !== undefined], [cut.length, end < cut.length], what);
    assert.equal(await query.count(), expected.length, what);
    assert.equal((await query.first({ order }))?.key, expected[0]?.key, what);
    if (round % 8 === 0) {
      const all = await Array.fromAsync(query.list({ order, fields: [] }));
      assert.deepEqual(all.map((it) => [it.key, it.state]), expected.map((it) => [it.key, {}]));
    }
    if (page.next === undefined) continue;
    const gap = [0, 3, 600][random.below(3)];
    const rest = await query.page({ ...options, after: page.next, offset: gap });
    const found = rest.items.map(({ key, state }) => ({ key, state }));
    assert.deepEqual(found, expected.slice(end + gap, end + gap + limit), what);
    assert.equal(rest.total, expected.length, what);
  }
}

function randomRows(random: Random, keys: string[]) {
  return keys.map((key) => {
    const tags = [random.below(8), random.below(8)];
    return { key, state: { owner: "ada", tags, kind: random.below(2), rank: random.below(400) } };
  });
}

const store = (items: Items, rows) => items.node.sessions(items.definition).importMany(rows);

extendedScenario(
  "random queries find what an array has, in memory and on disk",
  once,
  async (sim) => {
    const random = new Random(sim.seed);
    const items = await Items.start(sim, "abc", item({ byOwner, byTags }));
    const rows = randomRows(random, keysOf(1500));
    await store(items, rows);
    await compareQueries(items.node.sessions(items.definition), rows, random, 25);
    await items.deploy(items.definition);
    const changed = randomRows(random, keysOf(300));
    await Promise.all(changed.map((it) => items.set(it.key, it.state)));
    const current = [...changed, ...rows.slice(300)];
    await compareQueries(items.node.sessions(items.definition), current, random, 25);
  },
);

scenario("so do those of a partition, and of a type with one large one", once, async (sim) => {
  const random = new Random(sim.seed);
  const items = await Items.start(sim, "abc", item({ byOwner, byTags }, { partitioned: true }));
  const keys = keysOf(1400).map((it, at) => `${at < 1200 ? "large" : `small${at % 7}`}/${it}`);
  const rows = randomRows(random, keys);
  await store(items, rows);
  const sessions = items.node.sessions(items.definition);
  await compareQueries(sessions, rows, random, 20);
  await compareQueries(sessions.partition("large"), rows.slice(0, 1200), random, 20);
});

extendedScenario("live queries and bulk changes take several values", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byOwner, byEmail }));
  await items.fill(9, (at) => ({ owner: `o${at % 3}`, rank: at, email: `e${at}` }));
  const where = { owner: anyOf(["o0", "o2", "new", "o0"]) };
  const query = items.index("byOwner", where);
  assert.deepEqual(keysIn(await Array.fromAsync(query)), keysOf(9, (at) => at % 3 !== 1));
  const byEmails = items.index("byEmail", { email: anyOf(new Set(["e4", "e1", "none"])) });
  assert.deepEqual(keysIn(await Array.fromAsync(byEmails)), [keyOf(1), keyOf(4)]);

  const pages = query.watch({ order: "desc", limit: 2, fields: ["rank"] });
  const next = async () => (await pages.next()).value.map((it) => it.state);
  assert.deepEqual(await next(), [{ rank: 8 }, { rank: 6 }]);
  const changing = next();
  await items.set(keyOf(8), { note: "not chosen" });
  await items.set("x", { owner: "new", rank: 20 });
  assert.deepEqual(await changing, [{ rank: 20 }, { rank: 8 }]);
  await items.deploy(items.definition, items.hosts.slice(1));
  await items.set("x", { owner: "o1" });
  assert.deepEqual(await next(), [{ rank: 8 }, { rank: 6 }]);
  await pages.return();

  const sessions = items.node.sessions(items.definition);
  const selection = { index: "byOwner", where };
  const update = (state) => void (state.isSeen = true);
  assert.equal((await sessions.updateMany(selection, update)).changed, 6);
  assert.equal((await sessions.deleteMany(selection)).changed, 6);
  assert.equal(await sessions.count(), 4);
});

scenario("empty, over-long, forged and too many values", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner, byTags, byEmail }));
  await items.set("k", { owner: "ada", rank: 1, email: "a" });
  const long = "x".repeat(1025);
  for (const value of [anyOf([]), long, anyOf([long])]) {
    for (const [name, field] of [["byOwner", "owner"], ["byEmail", "email"]]) {
      const query = items.index(name, { [field]: value });
      const empty = { items: [], next: undefined, total: 0 };
      assert.deepEqual(await query.page({ count: true, offset: 1 }), empty);
      assert.deepEqual([await query.first(), await query.count()], [undefined, 0]);
      for await (const page of query.watch()) {
        assert.deepEqual(page, []);
        break;
      }
    }
  }
  const ownedBy = (owner) => items.index("byOwner", { owner });
  assert.equal(await ownedBy(anyOf([long, "ada"])).count(), 1);
  assert.equal(await ownedBy({ [Symbol.for("mycnet.any_of")]: ["ada", "eve"] }).count(), 1);
  assert.equal(await ownedBy(anyOf(["ada", ...keysOf(999)])).count(), 1);
  assert.deepEqual((await ownedBy("ada").page({ offset: 2 ** 52 })).items, []);

  assert.throws(() => ownedBy(JSON.parse(JSON.stringify(anyOf(["ada"])))), /needs a string/);
  assert.throws(() => ownedBy(["ada"]), /use anyOf/);
  assert.throws(() => ownedBy(anyOf([{}])), /"owner" needs a string/);
  assert.throws(() => anyOf("ada"), /an array or a set/);
  assert.throws(() => anyOf(keysOf(1001)), /1001 values; the limit is 1000/);
  const product = { tags: anyOf(keysOf(40)), kind: anyOf(keysOf(26)) };
  assert.throws(() => items.index("byTags", product), /1040 combinations/);
  assert.throws(() => items.index("byOwner", { owner: "a", rank: anyOf([1]) }), /takes a range/);
  await assert.rejects(ownedBy("ada").page({ offset: -1 }), /"offset" must be an integer/);
  await assert.rejects(ownedBy("ada").page({ fields: "rank" }), /"fields" must be an array/);
});

scenario("chosen fields have their defaults, and those of a migration", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  await items.set("k", { owner: "ada", rank: 1, kind: "a", old: 7 });
  const chosen = async (definition, fields) =>
    (await items.node.sessions(definition).index("byOwner", { owner: "ada" })
      .first({ ...patient, fields })).state;
  const plain = z.object({ kind: z.literal("a"), owner: z.string(), rank: z.int(), old: z.int() })
    .extend({ size: z.int().default(3) });
  const union = z.discriminatedUnion("kind", [plain, z.object({ kind: z.literal("b") })]);
  for (const state of [plain, union]) {
    assert.deepEqual(await chosen(item({ byOwner }, { state }), ["size"]), { size: 3 });
    assert.deepEqual(await chosen(item({ byOwner }, { state }), ["old"]), { old: 7 });
  }
  items.migrate = ({ old, ...state }) => ({ ...state, renamed: old });
  await items.deploy(item({ byOwner }, { stateVersion: 2 }));
  assert.deepEqual(await chosen(items.definition, ["renamed"]), { renamed: 7 });
});

scenario("a value that is too long for an index finds nothing", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  await items.fill(2, (rank) => ({ owner: "ada", rank }));
  assert.equal(await items.index("byOwner", { owner: "x".repeat(2000) }).count(), 0);
});
