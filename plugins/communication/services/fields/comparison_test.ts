import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, describeMethod } from "../../../../core/mod.ts";
import { FieldComparison } from "./comparison.ts";

function compare(part: string, caller: z.ZodType, host: z.ZodType, retiredFields?: string[]) {
  const describe = (schema: z.ZodType) =>
    describeMethod("save", { input: z.void(), output: z.void(), [part]: schema }, false);
  const hosted = { version: 2, method: describe(host), retiredFields };
  return new FieldComparison([describe(caller)], hosted);
}

const line = z.object({ id: z.int(), at: z.date().optional() });
const noted = line.extend({ note: z.string().optional() });

function tree(base: z.ZodObject): z.ZodType {
  const node: z.ZodType = base.extend({ kids: z.array(z.lazy(() => node)).optional() });
  return node;
}

function tagged(base: z.ZodObject): z.ZodType {
  const other = noted.extend({ kind: z.literal("b") });
  return z.discriminatedUnion("kind", [base.extend({ kind: z.literal("a") }), other]);
}

const containers: [(it: z.ZodObject) => z.ZodType, (it: object) => unknown][] = [
  [(it) => it.nullish(), (it) => it],
  [(it) => z.object({ lines: z.array(it) }), (it) => ({ lines: [{ id: 0 }, it] })],
  [(it) => z.record(z.string(), it), (it) => ({ a: it })],
  [(it) => z.tuple([z.int(), it]), (it) => [1, it]],
  [(it) => z.set(it), (it) => new Set([it])],
  [(it) => z.map(z.int(), it), (it) => new Map([[1, it]])],
  [(it) => z.object({ n: z.int() }).and(it), (it) => ({ ...it, n: 1 })],
  [tree, (it) => ({ id: 0, kids: [{ id: 0, kids: [it] }] })],
  [tagged, (it) => ({ ...it, kind: "a" })],
];

Deno.test("an input is refused only if it has a declared field that the host lacks", () => {
  for (const [wrap, fill] of containers) {
    const comparison = compare("input", wrap(noted), wrap(line));
    assert.equal(comparison.isLossless, false);
    assert.match(comparison.refusal(fill({ id: 1, note: "" }))!.message, /input field ".*note"/);
    assert.equal(comparison.refusal(fill({ id: 1, note: undefined, undeclared: 1 })), undefined);
    assert.ok(compare("input", wrap(line), wrap(noted)).isLossless);
    assert.ok(compare("input", wrap(noted), wrap(line), ["note"]).isLossless);
  }
  for (const open of [z.any(), line.loose(), z.record(z.string(), z.unknown())]) {
    assert.ok(compare("input", noted, open).isLossless);
  }
});

Deno.test("a result must have the fields that the caller requires", () => {
  const required = noted.required({ note: true });
  for (const part of ["output", "stream"]) {
    for (const [wrap] of containers) {
      for (const host of [line, noted]) {
        assert.match(compare(part, wrap(required), wrap(host)).refusal(1)!.message, /note"/);
        assert.ok(compare(part, wrap(required), wrap(host), ["note"]).isLossless);
      }
      assert.ok(compare(part, wrap(noted), wrap(line)).isLossless);
    }
  }
});

Deno.test("a retired field is named by the end of its path", () => {
  const retires = (name: string) =>
    compare("input", z.object({ line: noted }), z.object({ line }), [name]).isLossless;
  assert.ok(["note", "line.note", "save.line.note"].every(retires));
  assert.ok(!["ote", "line", "save.note", "other.line.note"].some(retires));
  const methods = { save: { input: line, output: line } };
  const parts = { version: 1, methods, retiredFields: "note" as never };
  assert.throws(() => defineService("lines", parts), /retiredFields must be a list/);
});

Deno.test("a new required input breaks the callers that do not know it", () => {
  const required = noted.required({ note: true });
  assert.match(compare("input", line, required).breakingChange!, /new input field "note"/);
  assert.equal(compare("input", noted, required).breakingChange, undefined);
});

Deno.test("a malformed schema is not compared", () => {
  const caller = describeMethod("save", { input: noted, output: z.void() }, false);
  for (const input of [{ $ref: "#" }, { $ref: "#/a/b" }, { anyOf: 1 }, { properties: null }]) {
    const hosted = { version: 2, method: { ...caller, input } };
    assert.ok(new FieldComparison([caller], hosted).isLossless);
  }
});

Deno.test("a result that is a record may have any field that the caller requires", () => {
  assert.ok(compare("output", line, z.record(z.string(), z.int())).isLossless);
  assert.ok(!compare("output", line, z.looseObject({ key: z.int() })).isLossless);
});
