// A refusal states the limit that the manual lists, in the caller's terms.
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { defineTopic } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";

function nested(depth: number): unknown {
  return depth === 0 ? 1 : [nested(depth - 1)];
}

Deno.test("the refusal of deep nesting names the limit", () => {
  encode(nested(64));
  assert.throws(() => encode(nested(65)), /^\w*Error: value\[0\].*nested more than 64 deep/);
});

Deno.test("the refusal of a long bigint names the limit", () => {
  encode([10n ** 1023n, -(10n ** 1022n)]);
  for (const n of [10n ** 1024n, -(10n ** 1023n)]) {
    assert.throws(() => encode({ n }), /value\.n: .* 1025 characters.*the limit is 1024$/);
  }
});

Deno.test("the refusal of a topic's long name names the limit", () => {
  defineTopic("x".repeat(128), z.any());
  assert.throws(() => defineTopic("x".repeat(129), z.any()), /129 characters; the limit is 128/);
});

Deno.test("a store's refusals name the limits of its keys", async (test) => {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  await test.step("expected keys under a lock", async () => {
    await using under = await node.lock("lock");
    const write = (length: number) => {
      const expect = Object.fromEntries(Array.from({ length }, (_, at) => [`k${at}`, 0]));
      return node.store("primary", z.int()).write({ a: 1 }, { under, expect });
    };
    await write(255);
    await assert.rejects(
      write(256),
      /expect: 256 keys in one write; the limit is 255 with `under`/,
    );
  });
  await test.step("a latent store's name and key", async () => {
    const store = node.store("l", z.int(), { tier: "latent" });
    await store.set("x".repeat(318), 1);
    await assert.rejects(store.set("x".repeat(319), 1), /320 characters .*; the limit is 319/);
  });
});
