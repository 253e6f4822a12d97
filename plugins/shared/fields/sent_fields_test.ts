import assert from "node:assert/strict";
import { z } from "zod";
import { lostFieldReason, maxSentFieldsBytes, sentFieldsOf } from "./sent_fields.ts";

/** Returns the field for which a value waits. */
function lostField(
  sender: z.ZodType,
  schema: z.ZodType,
  value: unknown,
  retiredFields?: string[],
): string | undefined {
  const reader = { schema, method: "refund", retiredFields };
  return lostFieldReason(reader, value, sentFieldsOf(sender, value))?.split('"')[1];
}

const older = z.object({ order: z.string(), at: z.date().optional() });
const newer = older.extend({ cents: z.int().optional() });
const partial = { order: "o", cents: 5 };

Deno.test("only a field that is sent and declared can be lost", () => {
  assert.equal(lostField(newer, older, partial), "cents");
  assert.equal(lostField(newer, older.strict(), partial), "cents");
  assert.equal(lostField(newer, older, { order: "o", cents: undefined }), undefined);
  assert.equal(lostField(newer, older.loose(), partial), undefined);
  assert.equal(lostField(older, older, partial), undefined);
  assert.equal(lostField(older.loose(), older, partial), undefined);
});

Deno.test("a field is found in lists, records and unions, and behind a transform", () => {
  const wrappers: [(item: z.ZodObject) => z.ZodType, unknown][] = [
    [(it) => z.array(it), [{ order: "first" }, partial]],
    [(it) => z.record(z.string(), it), { key: partial }],
    [(it) => z.map(z.string(), it), new Map([["key", partial]])],
    [(it) => z.union([z.object({ gift: z.string(), cents: z.int() }), it]), partial],
    [(it) => it.transform(({ order }) => order), partial],
  ];
  for (const [wrap, lines] of wrappers) {
    const [sender, reader] = [newer, older].map((it) => z.object({ lines: wrap(it) }));
    assert.equal(lostField(sender, reader, { lines }), "lines.cents");
    assert.equal(lostField(sender, sender, { lines }), undefined);
    for (const retired of ["cents", "lines.cents", "refund.lines.cents"]) {
      assert.equal(lostField(sender, reader, { lines }, [retired]), undefined);
    }
  }
});

Deno.test("a schema runs its own value, even if it drops a name that it declares elsewhere", () => {
  const items = z.array(z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("part"), cents: z.int() }),
    z.object({ kind: z.literal("whole") }),
  ]));
  const value = [{ kind: "part", cents: 5 }, { kind: "whole", cents: 5 }];
  assert.equal(lostField(items, items, value), undefined);
});

Deno.test("the stored fields are bounded", () => {
  const tree: z.ZodType = z.lazy(() => z.object({ left: tree.optional() }));
  const cycle: { left?: unknown } = {};
  cycle.left = cycle;
  assert.equal(sentFieldsOf(tree, cycle), "left,left.left");

  const names = Array.from({ length: 1000 }, (_, index) => `größe${index}`);
  const wide = z.object(Object.fromEntries(names.map((it) => [it, z.int()])));
  const fields = sentFieldsOf(wide, Object.fromEntries(names.map((it) => [it, 1])))!;
  assert.ok(new TextEncoder().encode(fields).length <= maxSentFieldsBytes);
  assert.deepEqual(fields.split(","), names.slice(0, fields.split(",").length));
});
