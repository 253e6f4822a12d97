// A directory record that continues in parts, beside the previous release.
import assert from "node:assert/strict";
import { z } from "zod";
import * as current from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const fields = Array.from({ length: 20 }, (_, at) => [`field${at}`, z.string().optional()]);
const record = z.object(Object.fromEntries(fields));
const parts = {
  version: 1,
  methods: { echo: { input: record, output: record, timeout: "7s" } },
  errors: { notFound: z.object({}) },
  httpStatuses: { notFound: 404 },
};
const count = 300;

Deno.test("the previous release calls a large node, and is sent nothing that it rejects", async () => {
  await using release = await Runtime.of(previousRelease);
  const older = {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
  const plugins = { static: { seeds: ["old:7000", "large:7000"] } };
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const old = (await sim.node("old", older.simulatedNode({ plugins }))).value;
    const large = (await sim.node("large", simulatedNode({ plugins }))).value;
    const caller = (await sim.node("caller", simulatedNode({ plugins }))).value;
    for (let at = 0; at < count; at++) {
      large.serve(current.defineService(`service${at}`, parts), { echo: (it) => it });
    }
    await sim.run(60_000);
    const lastOn = (node) => node.services().find((it) => it.node === "large").services.at(-1);
    for (const node of [old, caller]) {
      const { name, httpStatuses, methods: [{ timeoutMs }] } = lastOn(node);
      assert.deepEqual([name, httpStatuses, timeoutMs], ["service299", { notFound: 404 }, 7000]);
      assert.equal(Object.keys(lastOn(node).methods[0].input.properties).length, 20);
    }
    const client = old.client(older.defineService("service299", parts));
    assert.deepEqual(await client.echo({ field1: "x" }), { field1: "x" });
    const logged = sim.logs.filter((it) => it.node === "old").map((it) => it.message);
    assert.ok(logged.length > 0);
    assert.deepEqual(logged.filter((it) => /spore/i.test(it)), []);
    assert.equal(old.health().status, "healthy");
  });
});
