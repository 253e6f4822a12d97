import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { type } from "arktype";
import fc from "fast-check";
import * as v from "valibot";
import { z } from "zod";
import * as mini from "zod/mini";
import { maxErrorLength, MycnetError } from "../kernel/errors.ts";
import { excessOf, maxInputObjects } from "./input_size.ts";
import { formatIssues, parseValue, parseWhole, problemLimits, problemsOf } from "./parsing.ts";

const size = 20_000;
const times = <T>(make: (at: number) => T, length = size): T[] =>
  Array.from({ length }, (_, at) => make(at));
const keyed = (make: () => unknown) => Object.fromEntries(times((at) => [`k${at}`, make()]));

const item = z.object({ sku: z.string() });
const tree = z.object({
  sku: z.string().min(1),
  get children() {
    return z.array(tree).optional();
  },
});
const emptyItems = times(() => ({}));
const emptyTexts = times(() => "");
/** Only its second half is wrong. */
const lateItems = times((at) => at < size / 2 ? { sku: "a" } : {});

const valibotItems = v.array(v.object({ sku: v.string() }));

const wrongValues = {
  "a list": [z.array(item), lateItems, "10000.sku"],
  "failed checks": [z.array(z.email()), emptyTexts, "0"],
  "failed refinements": [z.array(z.string().refine(Boolean)), emptyTexts, "0"],
  "a record": [z.record(z.string(), item), keyed(() => ({})), "k0.sku"],
  "a record's keys": [z.record(z.uuid(), z.int()), keyed(() => 1), "k0"],
  "a catchall": [z.object({}).catchall(z.email()), keyed(() => ""), "k0"],
  "a set": [z.set(item), new Set(emptyItems), "sku"],
  "a map": [z.map(z.string(), z.email()), new Map(Object.entries(keyed(() => ""))), "k0"],
  "a tuple's rest": [z.tuple([z.string()], z.email()), emptyTexts, "1"],
  "many small lists": [z.array(z.array(item)), times(() => times(() => ({}), 50), 1000), "0.0.sku"],
  "wrappers": [z.object({ a: z.array(item).readonly().nullish() }), { a: emptyItems }, "a.0.sku"],
  "a transform": [z.array(item).transform(String), emptyItems, "0.sku"],
  "a preprocessor": [z.preprocess((it) => it, z.array(item)), emptyItems, "0.sku"],
  "a pipe": [z.array(z.unknown()).pipe(z.array(item)), emptyItems, "0.sku"],
  "JSON text": [
    z.string().transform((it) => JSON.parse(it)).pipe(z.array(item)),
    JSON.stringify(emptyItems),
    "0.sku",
  ],
  "a loose record": [z.looseRecord(z.string(), item), keyed(() => ({})), "k0.sku"],
  "a record inside an intersection": [
    z.object({ a: z.record(z.uuid(), z.int()) }).and(z.object({})),
    { a: keyed(() => 1) },
    "a.k0",
  ],
  "a discriminated union": [
    z.discriminatedUnion("is", [
      z.object({ is: z.literal("any"), all: z.unknown() }),
      z.object({ is: z.literal("items"), all: z.array(item) }),
    ]),
    { is: "items", all: emptyItems },
    "all.0.sku",
  ],
  "a recursive schema": [tree, { sku: "a", children: emptyItems }, "children.0.sku"],
  "an asynchronous schema": [
    z.array(item.refine(() => Promise.resolve(true))),
    lateItems,
    "10000.sku",
  ],
  "zod mini": [mini.array(mini.object({ sku: mini.string() })), lateItems, "10000.sku"],
  "Valibot's list": [valibotItems, lateItems, "10000.sku"],
  "Valibot's message": [v.message(valibotItems, "wrong"), lateItems, "10000.sku"],
  "Valibot's wrapper": [toStandardJsonSchema(valibotItems), lateItems, "10000.sku"],
  "Valibot's wrapper of a pipe from text": [
    toStandardJsonSchema(v.pipe(v.string(), v.parseJson(), valibotItems)),
    JSON.stringify(emptyItems),
    "0.sku",
  ],
  "ArkType's conversion": [type("string.trim").to("string>0").array(), times(() => " "), "0"],
  "ArkType's second list with a default": [
    type({ reason: "string", n: "number = 1" }).array(),
    emptyItems,
    "0.reason",
  ],
  "Valibot's record": [v.record(v.string(), v.pipe(v.string(), v.email())), keyed(() => ""), "k0"],
  "ArkType's list": [type({ sku: "string.trim", n: "number = 1" }).array(), lateItems, "10000.sku"],
  "ArkType's record": [
    type({ "[string]": "string.email" }),
    { ...keyed(() => "a@b.co"), z: "" },
    "z",
  ],
} as const;

for (const [name, [schema, value, path]] of Object.entries(wrongValues)) {
  Deno.test(`only the first problems are collected: ${name}`, async () => {
    const { issues } = await parseValue(schema, value);
    assert.ok(issues !== undefined && issues.length < 300, `${issues?.length} issues`);
    assert.equal(problemsOf(issues)[0].path, path);
  });
}

Deno.test("a union stops in its list, whatever its other options are", async () => {
  let checks = 0;
  const list = z.array(z.string().refine(() => ++checks < 0));
  const others = [
    z.string().transform((it) => it.split(",")),
    z.string().optional(),
    z.undefined(),
    z.instanceof(Uint8Array),
    z.set(item),
    z.custom(() => false),
  ];
  for (const other of others) {
    checks = 0;
    assert.ok((await parseValue(z.union([list, other]), emptyTexts)).issues);
    assert.ok(checks < 300, `${checks} checks`);
  }
});

Deno.test("the problems inside nested unions count towards the limit", async () => {
  let checks = 0;
  const leaf = z.string().refine(() => ++checks < 0, { abort: true });
  const nested: z.ZodType = z.lazy(() => z.union([leaf, z.array(nested)]));
  assert.ok((await parseValue(nested, times(() => times(() => "", 90), 90))).issues);
  assert.ok(checks < 300, `${checks} checks`);
});

Deno.test("a length in an earlier stage of a pipe keeps asynchronous items unchecked", async () => {
  let checks = 0;
  const list = z.array(z.string().refine(() => Promise.resolve(++checks < 0)));
  const valibotList = v.arrayAsync(
    v.pipeAsync(v.string(), v.checkAsync(() => Promise.resolve(++checks < 0))),
  );
  for (
    const schema of [
      z.array(z.unknown()).max(1000).pipe(list),
      v.pipeAsync(v.array(v.unknown()), v.maxLength(1000), valibotList),
    ]
  ) assert.ok((await parseValue(schema, emptyTexts)).issues);
  assert.equal(checks, 0);
});

Deno.test("a large value is accepted and converted exactly as its schema alone would", async () => {
  const leaf = z.union([z.int().min(0), z.string().refine((it) => it.length < 3)]);
  const entry = z.object({ a: leaf, b: z.string().default("b"), c: z.int().catch(0) });
  const editInPlace = (it: { a: number }) => Object.assign(it, { a: it.a * 100 });
  const valibotEntry = v.object({ a: v.union([v.number(), v.pipe(v.string(), v.maxLength(2))]) });
  const byIndex = (list: unknown[]) => Object.fromEntries(list.map((it, at) => [`k${at}`, it]));
  const schemas = [
    z.array(entry),
    z.array(z.preprocess(editInPlace, entry.extend({ recursive: z.json().optional() }))),
    z.array(z.preprocess(editInPlace, entry.refine(() => Promise.resolve(true)))),
    z.union([z.array(z.object({ a: z.email() })), z.array(entry)]),
    z.xor([z.array(z.object({ a: z.string() })), z.array(entry)]),
    z.array(entry).catch([]),
    z.array(z.lazy(() => entry.refine(() => Promise.resolve(true)))),
    z.tuple([entry], entry).refine((all) => all.every((it) => it.b.length > 0)),
    z.preprocess(
      byIndex,
      z.record(z.string().regex(/[0-4]$/), entry).readonly()
        .and(z.record(z.string().regex(/[5-9]$/), entry)),
    ),
    toStandardJsonSchema(v.pipe(v.array(valibotEntry), v.transform((it) => it.toReversed()))),
    v.union([v.array(v.object({ a: v.null() })), v.array(valibotEntry)]),
    type({ a: "number | string < 3", b: "string = 'b'", c: "string.trim" }).array(),
    type({ a: "string" }).array().or(type({ a: "number" }).array()),
  ];
  const entries = fc.record({ a: fc.oneof(fc.nat(9), fc.string()), c: fc.string() });
  const lists = fc.tuple(entries, entries, fc.nat(1200));
  await fc.assert(
    fc.asyncProperty(lists, async ([first, rest, count]) => {
      const makeValue = () => times((at) => ({ ...at < count ? first : rest }), 1200);
      for (const schema of schemas) {
        const expected = await parseWhole(schema, makeValue());
        const parsed = await parseValue(schema, makeValue());
        assert.deepEqual(
          parsed.issues ? "invalid" : parsed.value,
          expected.issues ? "invalid" : expected.value,
        );
      }
    }),
    { numRuns: 15, seed: 1, endOnFailure: true },
  );
});

Deno.test("a valid large value is refined once, and converted by every library", async () => {
  let runs = 0;
  const texts = times(() => " a ");
  for (
    const schema of [
      z.array(z.string().trim().refine(() => ++runs)),
      v.array(v.pipe(v.string(), v.trim())),
      type("string.trim[]"),
    ]
  ) {
    const parsed = await parseValue(schema, texts);
    assert.deepEqual(parsed.issues ?? parsed.value, times(() => "a"));
  }
  assert.equal(runs, size);
});

Deno.test("an error does not grow with the names that it quotes", async () => {
  const long = "k".repeat(1_000_000);
  const { issues } = await parseValue(z.record(z.string(), z.strictObject({})), {
    [long]: { [long]: 1 },
  });
  assert.equal(
    formatIssues(issues!).length,
    problemLimits.pathLength + ": ".length + problemLimits.messageLength,
  );
  const { message } = new MycnetError("not_found", `"${long}" does not exist`);
  assert.ok(message.length <= maxErrorLength && message.endsWith("does not exist"));
});

Deno.test("an input's objects are counted before they are decoded, also inside sets and maps", () => {
  const objects = (count: number) => new Array(count).fill({});
  assert.equal(excessOf(encode(objects(maxInputObjects - 1))), undefined);
  assert.equal(excessOf(encode(new Array(2 * maxInputObjects).fill(undefined))), undefined);
  const excess = /^has 100000\d objects and lists; the limit is 1000000$/;
  assert.match(excessOf(encode(objects(maxInputObjects)))!, excess);
  assert.match(excessOf(encode(new Map([[1, new Set([objects(maxInputObjects)])]])))!, excess);
  assert.match(excessOf(encode(new Array(maxInputObjects).fill(new Uint8Array())))!, excess);
});
