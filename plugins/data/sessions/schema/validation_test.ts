import assert from "node:assert/strict";
import { z } from "zod";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { mismatchOf } from "./validation.ts";

Deno.test("a mismatch ignores unknown fields, and quotes no data", async () => {
  const schema = z.strictObject({
    kind: z.union([z.strictObject({ a: z.int() }), z.strictObject({ a: z.int(), b: z.int() })]),
    byEmail: z.record(z.string(), z.array(z.object({ age: z.int() }))),
  });
  const state = { kind: { a: 1, c: 1 }, byEmail: {}, extra: 1 };
  assert.equal(await mismatchOf(schema, state), undefined);
  const mismatch = await mismatchOf(schema, { ...state, byEmail: { "ada@example.com": [{}] } });
  assert.equal(mismatch, 'the field "byEmail.*.0.age" is missing');
});

Deno.test("a digest changes with the code, and not with its use", async () => {
  const schemaWith = (field) => {
    const schema = z.object({
      id: z.uuid().default(() => crypto.randomUUID()),
      error: z.map(z.email(), field).optional(),
      kind: z.discriminatedUnion("is", [z.object({ is: z.literal(1) })]).optional(),
      children: z.lazy(() => z.array(schema)),
    });
    return schema;
  };
  const used = schemaWith(z.int());
  fillDefaults(used, { children: [{}] });
  await mismatchOf(used, { children: [], kind: { is: 1 } });
  assert.equal(fingerprintOf(used).digest, fingerprintOf(schemaWith(z.int())).digest);
  const fields = [
    [z.int(), z.int().min(1), z.int().min(2), z.int().default(1), z.date(), z.bigint()],
    [z.enum(["a"]), z.enum(["a", "b"]), z.string().regex(/a/), z.string().regex(/b/)],
    [z.int().refine((it) => it > 1), z.int().refine((it) => it > 2)],
  ].flat();
  const digests = new Set(fields.map((it) => fingerprintOf(schemaWith(it)).digest));
  assert.equal(digests.size, fields.length);
});

Deno.test("the unknown fields of a long list are no mismatch, and hide none", async () => {
  const schema = z.object({ lines: z.array(z.strictObject({ n: z.int() })) });
  const lines = new Array(2000).fill({ n: 1, ofNewerCode: true });
  assert.equal(await mismatchOf(schema, { lines }), undefined);
  assert.equal(
    await mismatchOf(schema, { lines: [...lines, {}] }),
    'the field "lines.2000.n" is missing',
  );
});
