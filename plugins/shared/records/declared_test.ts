import assert from "node:assert/strict";
import { z } from "zod";
import { declaredBy } from "./declared.ts";

const event = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("paid"), amount: z.number() }),
  z.object({ kind: z.literal("sent"), carrier: z.string() }),
]);
const declared = declaredBy(
  z.object({
    events: z.array(event),
    byName: z.map(z.string(), z.object({ at: z.date() }).nullable()),
  }),
  "output",
);

Deno.test("a value without undeclared fields is not copied", () => {
  const value = {
    events: [{ kind: "paid", amount: 1 }, { kind: "sent", carrier: "post" }],
    byName: new Map([["a", { at: new Date(0) }], ["b", null]]),
  };
  assert.equal(declared.pick(value), value);
});

Deno.test("each item keeps the fields of its own variant, and the given value stays whole", () => {
  const both = { amount: 1, carrier: "post" };
  const value = {
    events: ["paid", "sent", "lost", "paid"].map((kind) => ({ kind, ...both, note: "" })),
    byName: new Map([["a", { at: new Date(0), by: "ada" }]]),
  };
  const before = structuredClone(value);
  assert.deepEqual(declared.pick(value), {
    events: [
      { kind: "paid", amount: 1 },
      { kind: "sent", carrier: "post" },
      { kind: "lost", ...both },
      { kind: "paid", amount: 1 },
    ],
    byName: new Map([["a", { at: new Date(0) }]]),
  });
  assert.deepEqual(value, before);
});
