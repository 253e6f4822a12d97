import assert from "node:assert/strict";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import { parseValue, problemsOf } from "../../../core/mod.ts";
import { issuesOfChange } from "./caller_rules.ts";

const schemas = {
  zod: z.object({ a: z.array(z.string()), rank: z.int() }),
  Valibot: v.object({ a: v.array(v.string()), rank: v.number() }),
  ArkType: type({ a: "string[]", rank: "number" }),
};

for (const [name, schema] of Object.entries(schemas)) {
  Deno.test(`many old problems neither block a change nor hide its own: ${name}`, async () => {
    const before = { a: new Array(2000).fill(1), rank: 1 };
    const blamed = async (changes: object): Promise<string[]> => {
      const after = { ...before, ...changes };
      const { issues } = await parseValue(schema, after);
      const value = await issuesOfChange(schema, issues!, before, after);
      return problemsOf(value as never).map((it) => it.path);
    };
    assert.deepEqual(await blamed({ rank: 2 }), []);
    assert.deepEqual(await blamed({ rank: "x" }), ["rank"]);
    assert.notDeepEqual(await blamed({ a: [...before.a, 2] }), []);
  });
}
