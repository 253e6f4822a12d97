import assert from "node:assert/strict";
import { z } from "zod";
import { boundedInt, boundedNumber, nonEmptyString, stringUpTo } from "./shared_schemas.ts";

Deno.test("a shared schema has the errors and the JSON Schema of zod's chain", () => {
  const pairs = [
    [boundedInt(1), z.int().min(1)],
    [boundedInt(1, 3), z.int().min(1).max(3)],
    [boundedNumber(1), z.number().min(1)],
    [boundedNumber(1, 3), z.number().min(1).max(3)],
    [stringUpTo(3), z.string().max(3)],
    [nonEmptyString(), z.string().min(1)],
    [nonEmptyString(3), z.string().min(1).max(3)],
  ];
  for (const [shared, chained] of pairs) {
    shared.describe("One user's description must not reach the others.");
    assert.deepEqual(z.toJSONSchema(shared), z.toJSONSchema(chained));
    for (const value of [0, 1, 1.5, 3, 4, 2 ** 53, NaN, "", "abc", "abcd", null]) {
      assert.deepEqual(
        shared.safeParse(value).error?.issues,
        chained.safeParse(value).error?.issues,
      );
    }
  }
});

Deno.test("equal schemas are built once, up to a limit", () => {
  const first = boundedInt(1, 3);
  for (let max = 0; max < 1000; max++) stringUpTo(max);
  assert.equal(boundedInt(1, 3), first);
  assert.notEqual(stringUpTo(1001), stringUpTo(1001));
});
