// deno-lint-ignore-file no-explicit-any -- handlers change fields that their schema does not know.
import assert from "node:assert/strict";
import { z } from "zod";
import { hasStrippedFields, withStoredFields, withUnknownFields } from "./unknown_fields.ts";

/** Returns the state that is stored after a handler has changed `stored`. */
function change(schema: z.ZodType, stored: object, handler: (state: any) => unknown): any {
  const draft = structuredClone(stored);
  const state = handler(draft) ?? draft;
  if (!hasStrippedFields(state, schema.parse(state))) return schema.parse(state);
  return withStoredFields(state, schema.parse(state), stored, schema.safeParse(stored).data);
}

const item = z.object({ id: z.int() });
const cart = z.object({ items: z.array(item), saved: z.array(item).default([]) });
const stored = {
  items: [{ id: 1, note: "a" }, { id: 2 }, { id: 3, note: "c" }],
  saved: [],
  by: "x",
};

Deno.test("a stored unknown field survives unless the handler removes it", () => {
  assert.deepEqual(change(cart, stored, () => {}), stored);
  assert.deepEqual(change(cart, stored, (it) => ({ ...it })), stored);
  assert.equal(change(cart, stored, (it) => void delete it.by).by, undefined);
  assert.deepEqual(change(cart, stored, () => ({ items: [] })), { items: [], saved: [] });
});

Deno.test("an unknown field that a handler adds is stripped", () => {
  const added = change(cart, stored, (it) => {
    it.password = it.items[1].note = "secret";
    it.items.push({ id: 4, note: "d" });
    it.id = 1; // An item has this field, but there it is known.
  });
  assert.deepEqual(added, { ...stored, items: [...stored.items, { id: 4 }] });
});

Deno.test("an unknown field follows its item, not the item's position", () => {
  const [first, second, third] = stored.items;
  const items = (handler: (state: any) => unknown) =>
    change(cart, stored, (it) => void handler(it)).items;
  assert.deepEqual(items((it) => it.items.shift()), [second, third]);
  assert.deepEqual(items((it) => it.items.reverse()), [third, second, first]);
  assert.deepEqual(items((it) => it.items[0] = { id: 9 }), [{ id: 9 }, second, third]);
  assert.deepEqual(items((it) => it.items[0] = { ...first, id: 9 })[0], { id: 9, note: "a" });
  assert.deepEqual(change(cart, stored, (it) => void it.saved.push(it.items.pop())).saved, [third]);
});

Deno.test("a schema that sorts or filters items does not mix up their fields", () => {
  const sorted = z.array(item).transform((all) => all.toSorted((a, b) => b.id - a.id).slice(0, 3));
  const before = { items: stored.items.toReversed() };
  const after = change(z.object({ items: sorted }), before, (it) => void it.items.push({ id: 4 }));
  assert.deepEqual(after.items, [{ id: 4 }, { id: 3, note: "c" }, { id: 2 }]);
});

Deno.test("items keep their unknown fields when the schema normalizes their values", () => {
  const rounded = z.object({ items: z.array(z.object({ id: z.number().overwrite(Math.floor) })) });
  const after = change(rounded, stored, (it) => it.items.forEach((one: any) => one.id += 10.5));
  assert.deepEqual(after.items, stored.items.map((it) => ({ ...it, id: it.id + 10 })));
});

Deno.test("unknown fields survive in maps, sets and records, and in a state of another layout", () => {
  const schema = z.object({
    map: z.map(z.string(), item),
    set: z.set(item),
    all: z.record(z.string(), item),
  });
  const one = { id: 1, note: { text: "a" } };
  const nested = { map: new Map([["a", one]]), set: new Set([one]), all: { a: one } };
  assert.deepEqual(change(schema, nested, () => {}), nested);
  const migrated = change(cart, { list: stored.items, by: "x" }, ({ list, ...rest }) => (
    { ...rest, items: list, temporary: 1 }
  ));
  assert.deepEqual(migrated, stored);
});

Deno.test("unknown fields survive a schema that freezes its output", () => {
  const frozen = z.object({ items: z.array(item.readonly()).readonly(), saved: z.array(item) })
    .readonly();
  assert.deepEqual(change(frozen, stored, () => {}), stored);
});

Deno.test("a normalized item is not taken for a later one that had its value", () => {
  const schema = z.array(z.object({ email: z.string().toLowerCase() }));
  const before = [{ email: "a", note: 1 }, { email: "a", note: 2 }];
  assert.deepEqual(change(schema, before, (it) => void (it[0].email = "A")), before);
});

/** Returns how often `work` reads a field of the items that it makes with `itemsOf`. */
function readsOf(length: number, work: (itemsOf: (make: (at: number) => object) => any[]) => void) {
  let reads = 0;
  const counting = {
    get: (target: object, name: PropertyKey) => (reads++, Reflect.get(target, name)),
  };
  work((make) => Array.from({ length }, (_, at) => new Proxy(make(at), counting)));
  return reads;
}

Deno.test("the work for a list is linear, whether its items are normalized, moved or alike", () => {
  const contact = z.object({ email: z.string().toLowerCase() });
  const reversed = z.array(contact).transform((all) => all.toReversed());
  const emails = [(at: number) => `User${at}`, (at: number) => `user${at}`, () => "User"];
  for (const schema of [z.array(contact), reversed]) {
    for (const emailAt of emails) {
      const [short, long] = [500, 2000].map((length) =>
        readsOf(length, (itemsOf) => {
          const list = itemsOf((at) => ({ email: emailAt(at), source: at }));
          const parsed = schema.parse(list);
          withStoredFields(list, parsed, list, parsed);
          withUnknownFields(parsed, list, itemsOf((at) => ({ email: emailAt(at) })));
        })
      );
      assert.ok(long < 5 * short, `${short} reads for 500 items, and ${long} for 2000`);
    }
  }
});

Deno.test("a long list that its schema sorts keeps each item's fields", () => {
  const sorted = z.array(item).transform((all) => all.toSorted((a, b) => a.id - b.id));
  const before = Array.from({ length: 200 }, (_, id) => ({ id, note: `of ${id}` }));
  assert.deepEqual(change(sorted, before, (it) => void it.reverse()), before);
});
