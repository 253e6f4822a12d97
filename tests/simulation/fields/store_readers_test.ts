// A node reads a store whose values a newer schema has written.
import assert from "node:assert/strict";
import { z } from "zod";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const start = simulatedNode({ plugins: { raft: true } });

for (const tier of ["primary", "latent"] as const) {
  scenario(`a ${tier} store's reader tolerates what a table's does`, once, async (sim) => {
    const { value: node } = await sim.node("a", start);
    const schema = z.strictObject({
      cache: z.enum(["off", "on"]),
      limit: z.int().max(10),
      retries: z.int().default(3),
    });
    const newer = node.store("fleet", z.any(), { tier });
    const older = node.store("fleet", schema, { tier });
    await newer.set("edge", { cache: "stale", limit: 50, burst: 5 });
    assert.deepEqual(await older.get("edge"), { cache: "stale", limit: 50, retries: 3 });

    await older.update("edge", (it) => ({ ...it, retries: 4 }));
    assert.deepEqual(await newer.get("edge"), { cache: "stale", limit: 50, burst: 5, retries: 4 });
    await assert.rejects(older.update("edge", (it) => ({ ...it, limit: 60 })), /limit/);
    assert.equal(node.health().status, "healthy");
  });

  scenario(`health names a ${tier} store until its value is repaired`, once, async (sim) => {
    const { value: node } = await sim.node("a", start);
    const converting = z.enum(["off", "on"]).transform((it) => it === "on");
    const older = node.store("fleet", z.object({ limit: z.int(), cache: converting }), { tier });
    const newer = node.store("fleet", z.any(), { tier });
    const good = { limit: 1, cache: "on" };
    for (const value of [{ ...good, limit: "1" }, { cache: "on" }, { ...good, cache: "stale" }]) {
      await newer.set("secret key", value);
      await assert.rejects(older.get("secret key"), { code: "corrupted" });
      await sim.run(60_000);
      const [reason] = node.health().reasons;
      assert.match(reason, /cannot read a value of the store "fleet"/);
      assert.doesNotMatch(reason, /secret/);

      await newer.set("secret key", good);
      await sim.until(() => node.health().status === "healthy", 10_000);
    }
  });
}

scenario("a store refuses an object that no member of its union accepts", once, async (sim) => {
  const fixed = z.object({ kind: z.literal("fixed"), limit: z.int() });
  const burst = z.object({ kind: z.literal("burst"), limit: z.int(), burst: z.int() });
  const { value: node } = await sim.node("a", start);
  for (const schema of [z.union([fixed, burst]), z.discriminatedUnion("kind", [fixed, burst])]) {
    for (const value of [{ kind: "fixed", limit: "10" }, {}, { kind: "Fixed" }]) {
      await node.store("limits", z.any()).set("api", value);
      await assert.rejects(node.store("limits", schema).get("api"), { code: "corrupted" });
    }
  }
});
