import { encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import fc from "fast-check";
import assert from "node:assert/strict";
import { z } from "zod";
import { FakeNetwork } from "../../../tests/doubles/services.ts";
import { defineService } from "../../../service.ts";
import { decodeMetadata, encodeMetadata } from "./wire.ts";

Deno.test("metadata comes out as it went in, with the depth that users cannot write", () => {
  fc.assert(fc.property(
    fc.dictionary(
      fc.string({ minLength: 1, maxLength: 20 }).filter((it) => !it.startsWith(":")),
      fc.string({ maxLength: 50 }),
      { maxKeys: 64, noNullPrototype: true },
    ),
    fc.integer({ min: 1, max: 100 }),
    (metadata, depth) => {
      const encoded = () => encodeMetadata(metadata, depth)!;
      if (Object.hasOwn(metadata, "__proto__")) {
        assert.throws(encoded, { code: "invalid_argument" });
      } else assert.deepEqual(decodeMetadata(encoded()), { metadata, depth });
    },
  ));
});

Deno.test("metadata that is not a map of few and short strings is refused", () => {
  const refused = (value: unknown) => assert.equal(decodeMetadata(encode(value)), undefined);
  refused(5);
  refused(null);
  refused([["a", "b"]]);
  refused({ a: 1 });
  refused({ ":depth": "deep" });
  refused({ ":depth": "-1" });
  refused(Object.fromEntries(Array.from({ length: 65 }, (_, i) => [`k${i}`, ""])));
  refused({ a: "x".repeat(9000) });
  assert.equal(decodeMetadata(new Uint8Array([0xc1])), undefined);
});

Deno.test("whatever bytes a call carries, the server answers it once and keeps no place taken", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = ["a", "b"].map((id) => network.add(id));
  const link = network.link("a", "b");
  const box = defineService("box", {
    version: 1,
    methods: {
      get: { input: z.string(), output: z.string() },
      list: { input: z.string(), stream: z.string() },
      load: { input: z.string(), upload: z.string(), output: z.number() },
    },
  });
  b.layer.serve(box, {
    get: (it) => it,
    list: (it) => [it],
    load: async (_, { upload }) => (await Array.fromAsync(upload)).length,
  });
  await network.settle();
  await fc.assert(fc.asyncProperty(
    fc.constantFrom("box/get", "box/list", "box/load", "box/none", "box", "", "/", "x/y"),
    fc.uint8Array({ maxLength: 40 }),
    fc.option(fc.uint8Array({ maxLength: 40 }), { nil: undefined }),
    fc.boolean(),
    fc.array(fc.uint8Array({ maxLength: 10 }), { maxLength: 3 }),
    async (route, body, metadata, upload, items) => {
      let ends = 0;
      const exchange = link.open(
        messageTypes["service.call"],
        { route, metadata, deadlineMs: 1000 },
        body,
        upload,
        {
          item: () => {},
          end: () => {},
          writable: () => {},
          response: () => ends++,
          failure: () => ends++,
          closed: () => ends++,
        },
      );
      for (const item of items) exchange.item(item);
      exchange.end();
      await network.settle();
      assert.equal(ends, 1);
      assert.equal(b.layer.metrics("communication").calls_being_served, 0);
    },
  ));
  assert.equal(await a.layer.client(box).get("still"), "still");
});

const cells = z.array(z.string().optional());
const note = z.object({ text: z.string().or(z.undefined()), any: z.any() });
const service = defineService("gaps", {
  version: 1,
  methods: {
    row: { input: cells, output: cells },
    note: { input: note, output: note },
    maybe: { input: z.string().optional(), output: z.string().optional() },
    load: { input: z.void(), upload: z.string().optional(), output: z.number() },
    items: { input: z.void(), stream: z.string().optional() },
  },
});

Deno.test("undefined arrives as undefined: in inputs, answers, uploaded items and items of a stream", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("a");
  const server = network.add("b");
  network.link("a", "b");
  const uploaded: unknown[] = [];
  server.layer.serve(service, {
    row: (it) => it,
    note: (it) => it,
    maybe: (it) => it,
    async load(_, { upload }) {
      for await (const it of upload) uploaded.push(it);
      return uploaded.length;
    },
    items: () => [undefined, "x", undefined],
  });
  await network.settle();
  const client = caller.layer.client(service);
  assert.deepStrictEqual(await client.row(["x", undefined]), ["x", undefined]);
  const empty = { text: undefined, any: undefined };
  assert.deepStrictEqual(await client.note(empty), empty);
  assert.equal(await client.maybe(), undefined);
  assert.equal(await client.load(undefined, [undefined, "x", undefined]), 3);
  assert.deepStrictEqual(uploaded, [undefined, "x", undefined]);
  assert.deepStrictEqual(await Array.fromAsync(client.items()), [undefined, "x", undefined]);
});
