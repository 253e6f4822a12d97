import assert from "node:assert/strict";
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import * as v from "valibot";
import { z } from "zod";
import * as mini from "zod/mini";
import type { AnySchema } from "../contracts/services.ts";
import { defineTable } from "../tables/define_table.ts";
import { defineSession } from "./define_session.ts";
import { checkStateSchema } from "./state_schema.ts";

const methods = { touch: { input: z.void(), output: z.void() } };
const definers = [
  (state: AnySchema) => defineTable("item", { state }),
  (state: AnySchema) => defineSession("item", { version: 1, state, methods }),
];
const cents = z.number().transform((it) => 100 * it);

Deno.test("a state's schema that converts is refused, with the field and the replacement", () => {
  const cases: [z.core.$ZodType, string][] = [
    [cents, "a transform"],
    [mini.pipe(mini.number(), mini.transform((it) => 100 * it)), "a transform"],
    [z.preprocess(Number, z.number()), "a preprocess"],
    [z.codec(z.string(), z.number(), { decode: Number, encode: String }), "a codec"],
    [z.stringbool(), "a codec"],
    [z.number().overwrite((it) => 100 * it), "an overwrite"],
    [z.string().pipe(z.coerce.number()), "a pipe into another type"],
    [z.string().optional().pipe(z.coerce.number()), "a pipe into another type"],
    [z.enum(["1", "2"]).pipe(z.coerce.number()), "a pipe into another type"],
    [
      z.object({ n: z.string() }).pipe(z.object({ n: z.coerce.date() })),
      "a pipe into another type",
    ],
    [z.int().catch(0), "a catch"],
    [z.record(z.string().transform((it) => `#${it}`), z.int()), "a transform"],
    [z.union([z.null(), z.lazy(() => z.map(z.string(), cents))]).optional(), "a transform"],
  ];
  for (const define of definers) {
    for (const [price, conversion] of cases) {
      assert.throws(() => define(z.object({ lines: z.array(z.object({ price })) })), {
        code: "invalid_argument",
        message: new RegExp(`^item: the state's field "lines.price" has ${conversion},`),
        remedy: conversion === "a catch" ? /default/ : /method's input/,
      });
    }
    assert.throws(() => define(cents), /item: the state has a transform/);
  }
});

Deno.test("Valibot's fallback is refused like a catch", () => {
  const status = v.fallback(v.picklist(["new", "sold"]), "new");
  const state = v.object({
    at: v.date(),
    lines: v.array(v.object({ status: v.optional(status) })),
  });
  assert.throws(() => definers[0](toStandardJsonSchema(state)), /"lines.status" has a fallback/);
});

Deno.test("a schema may normalize, coerce, refine and recur", () => {
  const endless = (): z.ZodType => z.object({ next: z.lazy(endless).optional() });
  const state = z.object({
    text: z.string().trim().toLowerCase().toUpperCase().normalize().slugify(),
    at: z.coerce.date(),
    email: z.string().trim().pipe(z.email()),
    count: z.coerce.number().pipe(z.int()).default(0),
    chain: endless(),
  }).refine(() => true);
  for (const define of definers) define(state);
});

Deno.test("a lazy part that is defined after its type is checked when that is hosted", () => {
  const { session } = defineTable("item", { state: z.object({ price: z.lazy(() => later) }) });
  const later = cents;
  assert.throws(() => checkStateSchema("item", session.state), /"price" has a transform/);
});

Deno.test("a schema whose fields cannot be listed is refused, with the way to describe it", () => {
  for (const define of definers) {
    assert.throws(() => define(v.object({ name: v.string() })), {
      message: /cannot be listed/,
      remedy: /toStandardJsonSchema/,
    });
  }
});
