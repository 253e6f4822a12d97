import assert from "node:assert/strict";
import { z } from "zod";
import type { AnySchema } from "../../../core/contracts/services.ts";
import { fillDefaults } from "./state_defaults.ts";

/** Returns a filled copy of a state, and checks that filling it again adds nothing. */
function filled<T>(schema: AnySchema, stored: T): T {
  const state = structuredClone(stored);
  assert.equal(fillDefaults(schema, state), true);
  assert.equal(fillDefaults(schema, state), false);
  return state;
}

const item = z.object({ id: z.int(), tags: z.array(z.string()).default([]) });

Deno.test("missing fields get their defaults in every container, and unknown ones stay", () => {
  const schema = z.object({
    one: item.readonly().nullable().optional(),
    list: z.array(item),
    record: z.record(z.string(), item),
    map: z.map(z.string(), item),
    set: z.set(item),
    tuple: z.tuple([z.int(), item], item),
    both: z.intersection(z.object({ id: z.int() }), item),
    either: z.union([z.string(), item]),
    rest: z.object({}).catchall(item),
    piped: z.array(item).pipe(z.array(z.any()).min(1)),
  });
  const stateOf = (it: () => object) => ({
    one: it(),
    list: [it(), { id: 2, tags: ["a"] }],
    record: { a: it() },
    map: new Map([["a", it()]]),
    set: new Set([it()]),
    tuple: [1, it(), it()],
    both: it(),
    either: it(),
    rest: { a: it() },
    piped: [it()],
    unknown: { id: 1 },
  });
  assert.deepEqual(
    filled(schema, stateOf(() => ({ id: 1, newer: true }))),
    stateOf(() => ({ id: 1, newer: true, tags: [] })),
  );
});

Deno.test("every way to declare a default counts, and other fields stay absent", () => {
  const schema = z.object({
    plain: z.int().default(1),
    prefault: z.object({ theme: z.string().default("dark") }).prefault({}),
    counts: z.record(z.enum(["old", "added"]), z.int().default(0)),
    cleared: z.int().nullable().default(4),
    optional: item.optional(),
    required: z.coerce.string(),
  });
  assert.deepEqual(filled(schema, { counts: { old: 5 }, cleared: null }), {
    plain: 1,
    prefault: { theme: "dark" },
    counts: { old: 5, added: 0 },
    cleared: null,
  });
});

Deno.test("a value gets only the defaults of its own option of a union", () => {
  const options = [
    z.object({ kind: z.literal("a"), x: z.int().default(1) }),
    z.object({ kind: z.literal("b"), y: z.int().default(2) }),
  ] as const;
  for (const union of [z.discriminatedUnion("kind", options), z.union(options)]) {
    assert.deepEqual(filled(z.array(union), [{ kind: "a" }, { kind: "b" }, { kind: "newer" }]), [
      { kind: "a", x: 1 },
      { kind: "b", y: 2 },
      { kind: "newer" },
    ]);
  }
});

Deno.test("recursive schemas are followed as deep as the state goes", () => {
  const shared: z.ZodType = item.extend({ next: z.lazy(() => shared).optional() });
  const endless = (): z.ZodType => item.extend({ next: z.lazy(endless).optional() });
  for (const schema of [shared, endless()]) {
    assert.deepEqual(filled(schema, { next: { next: {} } }), {
      tags: [],
      next: { tags: [], next: { tags: [] } },
    });
  }
});

Deno.test("a state is not parsed to get its defaults", () => {
  let runs = 0;
  const schema = item.refine(() => ++runs);
  assert.deepEqual(filled(schema, { id: 1 }), { id: 1, tags: [] });
  assert.equal(runs, 0);
});

Deno.test("a state that only a newer schema accepts gets the defaults too", () => {
  const schema = z.strictObject({ kind: z.enum(["a"]), count: z.int().default(0) });
  assert.deepEqual(filled(schema, { kind: "b", newer: 1 }), { kind: "b", newer: 1, count: 0 });
});

Deno.test("states do not share a default, with the schemas of any library", () => {
  const schema = z.object({ box: z.object({ list: z.array(z.int()) }).default({ list: [] }) });
  const { validate } = schema["~standard"];
  const foreign: AnySchema = { "~standard": { version: 1, vendor: "other", validate } };
  for (const it of [schema, foreign]) {
    filled(it, {} as z.output<typeof schema>).box.list.push(1);
    assert.deepEqual(filled(it, { newer: 1 }), { newer: 1, box: { list: [] } });
  }
});

Deno.test("a schema that sorts items does not give one the fields of another", () => {
  const task = item.extend({ assignee: z.string().optional() });
  const sorted = z.array(task).transform((all) => all.toSorted((a, b) => a.id - b.id));
  const { validate } = sorted["~standard"];
  const foreign: AnySchema = { "~standard": { version: 1, vendor: "other", validate } };
  const stored = [{ id: 2, assignee: undefined }, { id: 1, assignee: "ada" }];
  fillDefaults(foreign, stored);
  assert.equal(stored[0].assignee, undefined);
});
