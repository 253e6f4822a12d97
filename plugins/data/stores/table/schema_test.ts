// What a store keeps when schemas have defaults and transforms, or differ between nodes.
import assert from "node:assert/strict";
import { decode } from "@mycnet/protocols/codec";
import fc from "fast-check";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { FakeGroup } from "../../../../tests/doubles/coordination.ts";
import { TableStore } from "./table_store.ts";

function setup() {
  const warnings = [];
  const base = fakeHost();
  const host = Object.assign(base, { log: { ...base.log, warn: (it) => warnings.push(it) } });
  const group = new FakeGroup(host);
  const engine = group.node("a");
  const open = (schema) => new TableStore(host, () => engine, "s", schema);
  const stored = (key = "k") => decode(group.state.get("store/s", key).value);
  return { open, stored, warnings };
}
const cents = z.number().transform((it) => it * 100);
const lower = z.string().toLowerCase();
const id = z.string().default(() => crypto.randomUUID());

Deno.test("generated defaults are stored at any depth, and derived fields are not", async () => {
  const { open, stored, warnings } = setup();
  const item = z.strictObject({
    id,
    price: cents.default(500),
    fee: z.int().default(1).pipe(cents),
  });
  const store = open(
    z.strictObject({ id, items: z.array(item) }).transform((it) => ({ ...it, n: it.items.length })),
  );
  await store.set("k", { items: [{ price: 2 }, {}] });
  const value = await store.get("k");
  assert.deepEqual(await store.get("k"), value);
  assert.deepEqual(value.items.map((it) => [it.price, it.fee]), [[200, 100], [500, 100]]);
  assert.deepEqual(stored(), {
    id: value.id,
    items: [{ id: value.items[0].id, price: 2 }, { id: value.items[1].id }],
  });
  assert.deepEqual(warnings, []);
});

Deno.test("a generated field that cannot be stored is reported, and the others are stored", async () => {
  const { open, stored, warnings } = setup();
  await open(z.object({ id, tag: id.transform((it) => `#${it}`) })).set("k", {});
  assert.deepEqual(Object.keys(stored()), ["id"]);
  assert.match(warnings.join(), /set it explicitly/);
});

Deno.test("an update stores the default that it saw in a record without it", async () => {
  const { open } = setup();
  await open(z.unknown()).set("k", { n: 1 });
  const store = open(z.object({ id, n: z.int() }));
  const returned = await store.update("k", (it) => ({ ...it, n: 2 }));
  assert.deepEqual(await store.get("k"), returned);
});

Deno.test("an update keeps unknown and transformed fields, also when it mutates its argument", async () => {
  const { open, stored } = setup();
  const first = { price: 2, url: "http://a/", note: "x", sold: { n: 0, by: "new" }, blocked: true };
  await open(z.unknown()).set("k", first);
  const store = open(z.object({
    price: cents,
    url: z.string().transform((it) => new URL(it)),
    note: z.string().optional(),
    sold: z.object({ n: z.int() }),
  }));
  await store.update("k", (it) => {
    it.sold.n++;
    delete it.note;
    return it;
  });
  assert.deepEqual(stored(), {
    price: 2,
    url: "http://a/",
    sold: { n: 1, by: "new" },
    blocked: true,
  });
  await store.update("k", (it) => ({ ...it, url: "http://b/" }));
  assert.equal((await store.get("k")).url.host, "b");
  const mutated = store.update("k", (it) => (it.url.pathname = "/b", it));
  await assert.rejects(mutated, { code: "invalid_argument", message: /url/ });
});

Deno.test("an update is refused if a value that it changes would be converted again", async () => {
  const bounded = z.number().max(1000).transform((it) => it * 100);
  const line = z.object({ price: cents });
  const byPrice = (all) => all.toSorted((a, b) => a.price - b.price);
  const cases = [
    [cents, 5, (it) => it + 1, /convert the value again/],
    [line, { price: 5 }, (it) => ({ price: it.price + 1 }), /"price"/],
    [line, { price: 0 }, (it) => ({ price: it.price + 1 }), /"price"/],
    [z.object({ price: bounded }), { price: 5 }, (it) => ({ price: it.price + 1 }), /"price"/],
    [z.array(line), [{ price: 5 }], (it) => [...it, { ...it[0] }], /"1.price"/],
    [z.array(line).transform(byPrice), [{ price: 5 }, { price: 2 }], (it) => it.slice(1), /price/],
    [z.set(cents), new Set([5]), (it) => it.add(501), /"1"/],
    [z.map(z.string(), cents), new Map([["a", 5]]), (it) => it.set("b", it.get("a")), /"b"/],
    [z.record(lower, cents), { ann: 5 }, (it) => ({ ...it, Bob: it.ann }), /"bob"/],
    [line.transform((it) => ({ total: it.price })), { price: 5 }, () => ({ total: 1 }), /"total"/],
  ];
  for (const [schema, input, change, message] of cases) {
    const { open, stored } = setup();
    await open(schema).set("k", input);
    await assert.rejects(open(schema).update("k", change), { code: "invalid_argument", message });
    assert.deepEqual(stored(), input);
  }
});

Deno.test("an update works with converted keys, and with sorted or filtered lists", async () => {
  const at = z.string().transform((it) => new Date(it));
  const votes = z.object({ votes: z.map(lower, z.int()), at });
  const voted = { votes: new Map([["Ann", 1]]), at: "2026-01-01" };
  const prefixed = z.record(z.string().transform((it) => `u:${it}`), z.int());
  const filtered = z.array(z.string().nullable()).transform((it) => it.filter(Boolean));
  const cases = [
    [votes, voted, (it) => (it.votes.set("ann", 2), it), (it) => it.votes.get("ann"), 2],
    [votes, voted, (it) => (it.votes.delete("ann"), it), (it) => it.votes.size, 0],
    [prefixed, { a: 1 }, (it) => it, Object.keys, ["u:a"]],
    [filtered, ["a"], (it) => [null, ...it, "c"], (it) => it, ["a", "c"]],
  ];
  for (const [schema, input, change, read, expected] of cases) {
    const store = setup().open(schema);
    await store.set("k", input);
    await store.update("k", change);
    assert.deepEqual(read(await store.get("k")), expected);
  }
});

Deno.test("an update may change what its schema only normalizes, derives or has not stored", async () => {
  const store = setup().open(
    z.strictObject({
      name: z.string().trim(),
      price: cents,
      latest: z.array(z.int()).transform((all) => all.slice(-2)),
    }).transform((it) => ({ ...it, sum: it.latest.reduce((a, b) => a + b) })),
  );
  await store.update("k", () => ({ name: "a", price: 5, latest: [1, 2] }));
  await store.update("k", (it) => ({ ...it, name: " b ", latest: [...it.latest, 3] }));
  assert.deepEqual(await store.get("k"), { name: "b", price: 500, latest: [2, 3], sum: 5 });
});

Deno.test("array items keep their own stored form when an update edits, moves and removes them", async () => {
  const edits = fc.array(fc.record({ keeps: fc.boolean(), adds: fc.nat(1), rank: fc.nat(9) }));
  await fc.assert(
    fc.asyncProperty(edits, fc.boolean(), async (edits, hasIds) => {
      const { open, stored } = setup();
      const name = hasIds ? "id" : "name";
      const items = edits.map((_, i) => ({ [name]: i, price: i + 1, n: 0, extra: `${i}` }));
      await open(z.unknown()).set("k", items);
      const edit = (list) =>
        list.filter((it) => edits[it[name]].keeps)
          .map((it) => ({ ...it, n: edits[it[name]].adds }))
          .sort((a, b) => hasIds ? edits[a.id].rank - edits[b.id].rank : 0);
      await open(z.array(z.object({ [name]: z.int(), price: cents, n: z.int() }))).update(
        "k",
        edit,
      );
      assert.deepEqual(stored(), edit(items));
    }),
    { seed: 1, numRuns: 200 },
  );
});

Deno.test("a new array item inherits nothing, and a sorting schema mixes up no items", async () => {
  const { open, stored } = setup();
  await open(z.unknown()).set("k", [{ t: "mail", to: "a", x: 1 }, { t: "mail", to: "b", x: 2 }]);
  await open(z.array(z.object({ t: z.string(), to: z.string() })))
    .update("k", (it) => [...it.slice(1), { t: "mail", to: "c" }]);
  assert.deepEqual(stored(), [{ t: "mail", to: "b", x: 2 }, { t: "mail", to: "c" }]);
  const sorted = open(z.array(z.int()).transform((it) => it.toSorted()));
  await sorted.set("k", [3, 1]);
  await sorted.update("k", (it) => it.slice(1));
  assert.deepEqual(await sorted.get("k"), [3]);
});

Deno.test("a value that would not read back is refused", async () => {
  const store = setup().open(z.instanceof(Buffer));
  await assert.rejects(store.set("k", Buffer.from("a")), {
    message: /would fail validation when read/,
  });
  assert.deepEqual(await store.list(), []);
});

Deno.test("a record that does not match fails a list, and a watch reports it", async () => {
  const { open, warnings } = setup();
  const [loose, store] = [open(z.unknown()), open(z.int())];
  await loose.write({ a: 1, b: "x", c: "y", d: 4, e: 5 });
  const keys = (records) => records.map((it) => it.key).join("");
  await assert.rejects(store.list(), { code: "corrupted", message: /"b" of "s"/ });
  const skipped = [];
  assert.equal(keys(await store.list({ limit: 2, onInvalid: (it) => skipped.push(it) })), "ad");
  assert.equal(keys(skipped), "bc");
  assert.equal(keys(await store.list({ limit: 2, after: "d" })), "e");
  await assert.rejects(store.get("b"), { code: "corrupted" });

  const [all, one] = [store.watchAll(), store.watch("a")];
  assert.equal(keys((await all.next()).value), "ade");
  assert.equal(warnings.length, 1);
  assert.equal((await one.next()).value.value, 1);
  await loose.set("a", "z");
  await loose.set("a", 2);
  assert.equal((await all.next()).value[0].value, 2);
  assert.equal((await one.next()).value.value, 2);
  await Promise.all([all.return(), one.return()]);
});

Deno.test("malformed, misspelled and unknown options are refused", async () => {
  const { open } = setup();
  const store = open(z.int());
  const wrong = [{ expect: 3 }, { expect: new Map() }, { expected: {} }, { ttlMs: 5 }, { ttl: 0 }];
  for (const options of [...wrong, { under: Promise.resolve() }, { signal: true }, "5s"]) {
    await assert.rejects(store.set("k", 1, options), { code: "invalid_argument" });
  }
  await assert.rejects(store.list({ limit: "10" }), { message: /"limit" must be an integer/ });
  await assert.rejects(store.update("k", () => 1, { expect: {} }), { code: "invalid_argument" });
  await assert.rejects(store.write([["k", 1]]), { code: "invalid_argument" });
  await assert.rejects(store.get(undefined), { message: /key/ });
  assert.deepEqual(await store.list(), []);
  await assert.rejects(store.set("k", 1, { colour: "red" }), { message: /unknown key "colour"/ });
  await store.write(new Map([["k", 2]]));
  for (const options of [null, { signal: null }]) assert.equal(await store.get("k", options), 2);
});

Deno.test("an update takes effect when the schema migrates the stored record", async () => {
  const { open, stored } = setup();
  const renamed = z.object({ count: z.int().optional(), n: z.int().optional(), price: cents })
    .transform(({ count, n, price }) => ({ n: count ?? n, price }));
  await open(z.unknown()).set("k", { extra: true, count: 1, price: 2 });
  await open(renamed).update("k", (it) => ({ ...it, n: 50 }));
  assert.deepEqual(stored(), { n: 50, price: 2, extra: true });

  const versioned = z.union([
    z.object({ v: z.literal(2), n: z.int(), name: z.string() }),
    z.object({ v: z.literal(1), count: z.int(), label: z.string() })
      .transform((it) => ({ v: 2, n: it.count, name: it.label })),
  ]);
  await open(z.unknown()).set("k", { v: 1, count: 1, label: "a", extra: true });
  await open(versioned).update("k", (it) => ({ ...it, n: 50 }));
  assert.deepEqual(await open(versioned).get("k"), { v: 2, n: 50, name: "a" });
  assert.equal(stored().extra, true);
});

Deno.test("set members, moved entries and items edited in place keep their stored form", async () => {
  const { open, stored } = setup();
  const first = { set: new Set(["1"]), byName: { a: { p: 1, x: 1 } }, list: [{ name: "a", x: 2 }] };
  await open(z.unknown()).set("k", first);
  await open(z.object({
    set: z.set(z.string().transform(Number)),
    byName: z.record(z.string(), z.object({ p: cents })),
    list: z.array(z.object({ name: z.string() })),
  })).update(
    "k",
    (it) => ({ set: it.set.add("2"), byName: { c: it.byName.a }, list: [{ name: "A" }] }),
  );
  assert.deepEqual(stored(), {
    set: new Set(["1", "2"]),
    byName: { c: { p: 1, x: 1 } },
    list: [{ name: "A", x: 2 }],
  });
});
