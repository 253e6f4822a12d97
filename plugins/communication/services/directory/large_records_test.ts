import assert from "node:assert/strict";
import { hash } from "node:crypto";
import { zstdCompressSync } from "node:zlib";
import { decode, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { describeService } from "../../../../core/mod.ts";
import { defineService } from "../../../../service.ts";
import {
  chainOf,
  FakeNetwork,
  type FakeNode,
  signed,
  view,
} from "../../../../tests/doubles/services.ts";
import { type DirectoryRecord, maxMethods } from "../../../shared/calls/service_record.ts";
import { encodeRecord } from "./record_bodies.ts";
import { directoryLimits, listOf, partsOf } from "./record_parts.ts";

/** A service whose schemas do not compress well. */
function wide(name: string, fields = 30, methods = 6) {
  const field = (at: number) => [`f${hash("sha1", `${name}/${at}`)}`, z.string()];
  const input = z.object(Object.fromEntries(Array.from({ length: fields }, (_, at) => field(at))));
  const method = { input, output: z.number(), timeout: "7s" };
  return defineService(name, {
    version: 1,
    methods: Object.fromEntries(Array.from({ length: methods }, (_, at) => [`m${at}`, method])),
    errors: { notFound: z.object({}) },
    httpStatuses: { notFound: 404 },
  });
}

function serveWide(node: FakeNode, definition: ReturnType<typeof wide>, options = {}) {
  const handlers = Object.fromEntries(Object.keys(definition.methods).map((it) => [it, () => 1]));
  return node.layer.serve(definition, handlers, options);
}

function manyWide(count: number): ReturnType<typeof wide>[] {
  return Array.from({ length: count }, (_, at) => wide(`service${at}`));
}

function describedOn(node: FakeNode, name: string): unknown {
  const listed = node.layer.list().find((it) => it.service.name === name)?.service;
  return JSON.parse(JSON.stringify(listed));
}

function partsOn(node: FakeNode): number[] {
  const spores = [...node.spores.table.tier("latent").values()].map((it) => it.spore);
  return spores.filter((it) => it.kind === "servicepart").map((it) => it.body.length);
}

Deno.test("300 large services reach every node whole, in one record", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b, c] = chainOf(network, ["a", "b", "c"], signed);
  const definitions = manyWide(300);
  const before = c.layer.records()[0].version;
  for (const it of definitions) serveWide(c, it);
  await network.settle();
  // Only the first few, which fit one spore, were published one by one.
  assert.ok(c.layer.records()[0].version - before < 10);
  const late = network.add("late", { trust: signed });
  network.link("late", "a");
  await network.settle();
  for (const node of [a, b, c, late]) {
    assert.equal(node.layer.list().length, 300);
    for (const it of [definitions[0], definitions[299]]) {
      assert.deepEqual(describedOn(node, it.name), describeService(it), node.id);
    }
  }
});

Deno.test("services that come and go in many turns share a few records", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  const version = () => b.spores.table.about("services/b")[0].spore.hash;
  let records = 0;
  let last = version();
  const countRecord = () => {
    if (version() !== last) records++;
    last = version();
  };
  const servings = [];
  for (const it of manyWide(100)) {
    servings.push(serveWide(b, it));
    await Promise.resolve();
    countRecord();
  }
  assert.ok(records < 20, `${records} records`);
  await network.clock.advance(200);
  assert.equal(a.layer.list().length, 100);

  records = 0;
  const leaving = servings.map((it) => {
    const left = it[Symbol.asyncDispose]();
    countRecord();
    return left;
  });
  assert.ok(records < 20, `${records} records`);
  await network.clock.advance(2000);
  await Promise.all(leaving);
  assert.deepEqual([view(a), view(b)], [{}, {}]);
});

Deno.test("one more service changes only the last part, and a small record has none", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  const servings = manyWide(200).map((it) => serveWide(b, it));
  await network.settle();
  assert.ok(partsOn(a).length > 2);
  const merged = () => a.spores.table.countsOf("servicepart").merged;
  const before = merged();
  servings.push(serveWide(b, wide("another")));
  await network.settle();
  assert.equal(merged() - before, 1);
  const leaving = Promise.all(servings.slice(1).map((it) => it[Symbol.asyncDispose]()));
  await network.clock.advance(2000);
  await leaving;
  assert.deepEqual(view(a), { service0: ["b"] });
  assert.deepEqual(new Set(partsOn(a)), new Set([0]));
});

Deno.test("a single service may be larger than a spore, up to its limit of methods", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  const large = wide("large", 4000, 2);
  serveWide(b, large);
  assert.throws(() => serveWide(b, wide("broad", 1, maxMethods + 1)), {
    code: "too_large",
    message: '"broad" has 1025 methods; the limit is 1024',
  });
  await network.settle();
  assert.ok(partsOn(a).length > 1);
  assert.deepEqual(Object.keys(view(a)), ["large"]);
  assert.deepEqual(describedOn(a, "large"), describeService(large));
});

Deno.test("a record keeps its services and schemas while newer parts are on their way", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  const definitions = manyWide(300);
  for (const it of definitions) serveWide(b, it);
  await network.settle();
  const link = b.peers.link("a")!;
  link.silent = true;
  serveWide(b, wide("another"));
  await network.settle();
  const [first] = b.spores.table.about("services/b");
  assert.ok((first.value as DirectoryRecord).isPartial);
  await a.spores.merge("latent", [first.spore.signed], "b");
  for (const it of [definitions[0], definitions[299]]) {
    assert.deepEqual(describedOn(a, it.name), describeService(it));
  }
  link.silent = false;
  await network.clock.advance(10_100);
  assert.equal(a.layer.list().length, 301);
});

Deno.test("a restart with fewer services empties the parts of the earlier run", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const [a, b] = chainOf(network, ["a", "b"]);
  for (const it of manyWide(100)) serveWide(b, it);
  await network.settle();
  await network.crash("b");
  await network.clock.advance(1000);
  network.add("b");
  network.link("a", "b");
  await network.clock.advance(10_100);
  assert.deepEqual(view(a), {});
  assert.deepEqual(new Set(partsOn(a)), new Set([0]));
});

Deno.test("the failed checks and rules of 300 services fit a record", () => {
  const services = manyWide(300).map(describeService);
  const ruled = services.map((it) => it.name);
  const trouble = { status: "unhealthy", reason: "é".repeat(200) } as const;
  const troubles = Object.fromEntries(ruled.map((name) => [name, trouble]));
  const { first, parts } = encodeRecord({ addresses: [], services, troubles, ruled });
  assert.ok(first.length <= 65_536);
  const list = listOf(parts);
  assert.ok(typeof list !== "string");
  assert.deepEqual([list.troubles, list.ruled], [troubles, ruled]);
});

Deno.test("a summary drops only schemas", () => {
  const services = manyWide(20).map(describeService);
  const summary = decode(encodeRecord({ addresses: [], services }).first) as DirectoryRecord;
  assert.equal(summary.services.length, 20);
  const [{ httpStatuses, methods: [{ timeoutMs, input }] }] = summary.services;
  assert.deepEqual([httpStatuses, timeoutMs, input], [{ notFound: 404 }, 7000, undefined]);
});

Deno.test("neither a node nor a reader goes beyond the directory's limits", () => {
  const tiny = (at: number) => ({ name: `s${at}`, version: 1, methods: [] });
  const services = Array.from({ length: directoryLimits.services + 1 }, (_, at) => tiny(at));
  assert.throws(() => partsOf({ services }), { code: "too_large", message: /4096 services/ });
  assert.equal(typeof listOf(partsOf({ services: services.slice(1) })), "object");

  const partOf = (encoded: Uint8Array) => {
    const item = encode([new Uint8Array(zstdCompressSync(encoded)), null, false]);
    return Uint8Array.of(0, 0, item.length >> 8, item.length, ...item);
  };
  const emptyObjects = encode(new Array(directoryLimits.objects).fill({}));
  assert.match(String(listOf([partOf(emptyObjects)])), /2000000 objects/);
  assert.equal(typeof listOf([partOf(new Uint8Array(100_000_000))]), "string");
  assert.equal(typeof listOf([encode("no list")]), "string");
});
