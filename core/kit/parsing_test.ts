import assert from "node:assert/strict";
import fc from "fast-check";
import { z } from "zod";
import { formatIssues, parseValue, problemsOf } from "./parsing.ts";

Deno.test("of many problems of one input the first twenty are told", () => {
  const result = parseValue(z.array(z.string()), Array.from({ length: 50 }, (_, at) => at));
  assert.ok(!(result instanceof Promise) && result.issues !== undefined);
  assert.equal(result.issues.length, 50);
  const problems = problemsOf(result.issues);
  assert.equal(problems.length, 20);
  assert.equal(problems[19].path, "19");
});

Deno.test("a schema that throws, at once or later, has refused the value and says why", async () => {
  const failing = (validate: () => never | Promise<never>) => ({
    "~standard": { version: 1 as const, vendor: "test", validate },
  });
  const fail = () => {
    throw new Error("no database");
  };
  for (const schema of [failing(fail), failing(() => Promise.reject(new Error("no database")))]) {
    const { issues } = await parseValue(schema, 1);
    assert.equal(formatIssues(issues!), "the schema failed: no database");
  }
});

Deno.test("a value is parsed to what its schema itself makes of it, or refused in its words", () => {
  const tree: z.ZodType = z.lazy(() => z.array(tree));
  const schemas = [
    z.object({ a: z.int().positive().default(7), b: z.string().trim().optional() }),
    z.strictObject({ a: z.unknown() }),
    z.looseObject({ b: z.coerce.string() }),
    z.record(z.string(), z.union([z.number(), z.null(), z.array(z.boolean())])),
    tree,
  ];
  const values = fc.anything({ key: fc.constantFrom("a", "b", "c", "__proto__"), maxKeys: 2 });
  fc.assert(
    fc.property(values, (value) => {
      for (const schema of schemas) {
        assert.deepEqual(parseValue(schema, value), schema["~standard"].validate(value));
      }
    }),
    { numRuns: 500 },
  );
});

Deno.test("a refinement runs once for a value, also for one that it refuses", () => {
  const seen: string[] = [];
  const schema = z.object({ code: z.string().refine((it) => seen.push(it) === 1) });
  for (const code of ["good", "bad"]) parseValue(schema, { code });
  assert.deepEqual(seen, ["good", "bad"]);
});

Deno.test("a refinement runs once for each item, and the parts beside it are compiled", () => {
  const plain = z.object({ name: z.string() });
  const { run } = plain._zod;
  let interpreted = 0;
  plain._zod.run = (...given) => (interpreted++, run(...given));
  const seen = [];
  const schema = z.array(z.object({ plain, n: z.int().refine((it) => seen.push(it) && it > 0) }));
  const items = [1, 0, 2].map((n) => ({ plain: { name: "a", other: 1 }, n }));
  assert.deepEqual(parseValue(schema, items).issues.map((it) => it.path), [[1, "n"]]);
  assert.deepEqual(seen, [1, 0, 2]);
  assert.deepEqual(parseValue(schema, [items[0]]).value, [{ plain: { name: "a" }, n: 1 }]);
  assert.equal(interpreted, 0);
});

Deno.test("an instance of a class is accepted only with its refinements", () => {
  const bytes = z.instanceof(Uint8Array);
  const value = new Uint8Array(2);
  assert.deepEqual(parseValue(bytes, value), { value });
  assert.ok("issues" in parseValue(bytes, [0, 0]));
  assert.ok("issues" in parseValue(bytes.refine((it) => it.length > 2), value));
});
