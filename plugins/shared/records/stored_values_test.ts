import assert from "node:assert/strict";
import { z } from "zod";
import { parseEdited, parseStored } from "./stored_values.ts";

const cents = z.number().transform((euros) => 100 * euros);
const hashed = (password: string) => `${crypto.randomUUID()}:${password}`;

/** Stores an input, applies a change to a copy of that, and parses the result. */
async function edit(schema, input, change, basis = {}) {
  const stored = await schema.parseAsync(input);
  const { value, issues } = await parseEdited(schema, change(structuredClone(stored)), {
    stored,
    ...basis,
  });
  return { stored, value, issues };
}

Deno.test("a stored value skips its transform wherever the schema has that", async () => {
  const tree = z.object({
    price: cents,
    get children() {
      return z.array(tree);
    },
  });
  const lazy = z.lazy(() => z.union([cents, z.array(lazy)]));
  const cases = [
    [z.map(z.string(), cents), new Map([["a", 1]])],
    [z.map(cents, cents), new Map([[1, 2]])],
    [z.record(z.string().transform(hashed), cents), { token: 1 }],
    [z.string().transform((it) => it || undefined), ""],
    [z.success(z.string()), "a"],
    [z.set(cents), new Set([1])],
    [z.tuple([cents], cents), [1, 2]],
    [z.union([z.string().transform(Number), z.object({ cents })]), { cents: 1 }],
    [z.discriminatedUnion("kind", [z.object({ kind: z.literal("a"), cents })]), {
      kind: "a",
      cents: 1,
    }],
    [z.intersection(z.object({ cents }), z.object({ id: z.int() })), { cents: 1, id: 2 }],
    [z.number().overwrite((it) => 100 * it).min(100), 1],
    [z.preprocess((it) => 100 * it, z.number()), 1],
    [z.codec(z.string(), z.number(), { decode: Number, encode: String }), "1"],
    [z.string().transform((it) => Promise.resolve(hashed(it))), "moss"],
    [cents.transform((it) => it + 1).nullable().readonly(), 1],
    [tree, { price: 1, children: [{ price: 2, children: [] }] }],
    [lazy, [1, [2]]],
  ];
  for (const [field, input] of cases) {
    const schema = z.object({ field, name: z.string() });
    const { stored, value } = await edit(
      schema,
      { field: input, name: "a" },
      (it) => ({ ...it, name: "b" }),
    );
    assert.deepEqual(value, { ...stored, name: "b" });
    assert.equal((await parseStored(schema, stored)).issues, undefined);
  }
});

Deno.test("new values are transformed and validated, and rules see stored ones", async () => {
  const schema = z.object({ price: cents, limit: cents }).refine((it) => it.price <= it.limit);
  const withLimit = (limit) => edit(schema, { price: 5, limit: 9 }, (it) => ({ ...it, limit }));
  assert.deepEqual((await withLimit(500)).value, { price: 500, limit: 50_000 });
  assert.ok((await withLimit(4)).issues);
  assert.ok((await withLimit("6")).issues);
  assert.ok((await parseStored(schema, { price: 500 })).issues);
});

Deno.test("a transform of a whole object derives fields, and converts none again", async () => {
  let changes = 0;
  const zod = z.object({ name: z.string(), password: z.string(), price: z.number() }).transform((
    it,
  ) => ({
    ...it,
    password: hashed(it.password),
    price: 100 * it.price,
    tax: 20 * it.price,
    slug: it.name.toLowerCase(),
    change: ++changes,
  }));
  const foreign = { "~standard": zod["~standard"], parseAsync: zod.parseAsync.bind(zod) };
  for (const schema of [zod, foreign]) {
    const input = { name: "A", password: "moss", price: 5 };
    const { stored, value } = await edit(schema, input, (it) => ({ ...it, name: "B" }));
    assert.deepEqual(value, { ...stored, name: "B", slug: "b", change: stored.change + 1 });
  }
});

Deno.test("a field keeps its value if the transform has consumed the input for it", async () => {
  for (const none of [undefined, null, ""]) {
    const schema = z.object({ name: z.string(), password: z.string().optional() })
      .transform(({ password, name }) => ({ name, hash: password ? hashed(password) : none }));
    const input = { name: "a", password: "moss" };
    const { stored, value } = await edit(schema, input, (it) => ({ ...it, name: "b" }));
    assert.deepEqual(value, { ...stored, name: "b" });
    const changed = await edit(schema, input, (it) => ({ ...it, password: "fern" }));
    assert.match(changed.value.hash, /:fern$/);
  }
});

Deno.test("a change is refused with a remedy if the transform refuses its own output", async () => {
  const schema = z.object({ name: z.string(), at: z.string() })
    .transform((it) => ({ ...it, at: new Date(it.at) }));
  const input = { name: "a", at: "2027-05-01" };
  const { issues } = await edit(schema, input, (it) => ({ ...it, name: "b" }));
  assert.deepEqual(issues[0].path, ["at"]);
  assert.match(issues[1].message, /does not accept its own output/);
});

Deno.test("a change is refused by name if a stored value would be converted again", async () => {
  const exchanging = z.object({ price: z.number(), rate: z.number() })
    .transform((it) => ({ ...it, price: it.price * it.rate }));
  const { issues } = await edit(exchanging, { price: 5, rate: 2 }, (it) => ({ ...it, rate: 3 }));
  assert.deepEqual(issues.map((it) => it.path), [["price"]]);

  const pushing = (transform) =>
    edit(
      z.object({ list: z.array(z.number()).transform(transform) }),
      { list: [2, 3] },
      (it) => ({ list: [...it.list, 1] }),
    );
  assert.deepEqual((await pushing((it) => it.map((it) => 100 * it))).issues[0].path, ["list"]);
  assert.deepEqual((await pushing((it) => it.toSorted().slice(0, 2))).value, { list: [1, 2] });
});

Deno.test("a migrated value passes a new transform that gives another kind of value", async () => {
  const schema = z.object({ at: z.iso.date().transform((it) => new Date(it)), cents });
  const stored = { at: "2027-05-01", cents: 500 };
  const { value } = await parseEdited(schema, stored, { stored, isMigrated: true });
  assert.deepEqual(value, { at: new Date("2027-05-01"), cents: 500 });
});
