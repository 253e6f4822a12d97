import assert from "node:assert/strict";
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { Ajv2020 } from "ajv/dist/2020.js";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import * as mini from "zod/mini";
import type { AnySchema } from "../contracts/services.ts";
import { publishedService } from "./approximate_schema.ts";
import { defineService, describeService } from "./define_service.ts";
import { defineSession } from "./define_session.ts";

/** Returns a test of JSON values against what a gateway publishes as a method's input. */
function publishedInput(input: AnySchema): (value: unknown) => boolean {
  const service = defineService("s", { version: 1, methods: { m: { input, output: z.void() } } });
  const [method] = publishedService(describeService(service)).methods;
  assert.equal(method.output, undefined);
  return new Ajv2020({ validateFormats: false }).compile(method.input!);
}

const at = { $date: "2026-01-31T09:30:00.000Z" };

Deno.test("dates, big integers and bytes are published in their JSON form, for every library", () => {
  const schemas = [
    z.object({ at: z.date(), big: z.bigint(), bytes: z.instanceof(Uint8Array), any: z.custom() }),
    mini.object({
      at: mini.date(),
      big: mini.bigint(),
      bytes: mini.instanceof(Uint8Array),
      any: mini.custom(),
    }),
    toStandardJsonSchema(v.object({
      at: v.date(),
      big: v.optional(v.bigint(), 1n),
      bytes: v.instance(Uint8Array),
      any: v.custom(() => true),
    })),
    type({ at: "Date", big: "bigint", bytes: "TypedArray.Uint8", any: "RegExp" }),
  ];
  const value = { at, big: { $bigint: "-1" }, bytes: { $bytes: "aGk=" }, any: 1 };
  for (const schema of schemas) {
    const accepts = publishedInput(schema);
    assert.ok(accepts(value));
    for (const name of ["at", "big", "bytes"]) assert.ok(!accepts({ ...value, [name]: "1" }), name);
  }
  assert.ok(!publishedInput(z.date())("today"));
});

Deno.test("sets and maps are published with their items, also recursive ones", () => {
  const tree: z.ZodType = z.object({ at: z.date(), next: z.lazy(() => tree).optional() });
  const accepts = publishedInput(z.object({ all: z.set(tree), byId: z.map(z.int(), tree) }));
  const valueWith = (item: object) => ({ all: { $set: [item] }, byId: { $map: [[1, item]] } });
  assert.ok(accepts(valueWith({ at, next: { at } })));
  assert.ok(!accepts(valueWith({ at, next: { at: 1 } })));
});

Deno.test("a session's events keep their fields beside a date", () => {
  const events = z.object({ headline: z.string(), at: z.date() });
  const methods = { touch: { input: z.void(), output: z.void() } };
  const type = defineSession("s", { version: 1, state: z.int(), methods, events });
  const [, subscribe] = publishedService(describeService(type)).methods;
  assert.match(JSON.stringify(subscribe.streamItem), /headline.*\$date/);
});
