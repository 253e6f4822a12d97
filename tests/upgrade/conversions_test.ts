// What was stored through a schema that converts values, which release 9 was the last to allow.
import assert from "node:assert/strict";
import { z } from "zod";
import * as runtime from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { Runtime } from "./runtimes.ts";

const current = { ...runtime, simulatedNode };
const price = z.number().transform((euros) => 100 * euros);
const name = z.string();

async function load(release: Runtime) {
  return {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
}

/** Starts nodes that run `programs.get(name)`, which a test replaces between restarts. */
async function startNodes(sim, programs: Map<string, { code; host(node): { whenReady() }[] }>) {
  const plugins = { static: { seeds: [...programs.keys()].map((it) => `${it}:7000`) }, raft: true };
  const nodes = new Map();
  const hosted = new Map();
  for (const name of programs.keys()) {
    const start = async (host, context) => {
      const program = programs.get(name)!;
      const node = await program.code.simulatedNode({ plugins })(host, context);
      hosted.set(name, program.host(node));
      return node;
    };
    nodes.set(name, await sim.node(name, start));
  }
  const whenReady = async (): Promise<void> => {
    for (const it of [...hosted.values()].flat()) await it.whenReady();
    await sim.run(5000);
  };
  await whenReady();
  return { nodes, whenReady };
}

const converting = z.object({
  name,
  price,
  at: z.iso.datetime().transform((it) => new Date(it)),
  status: z.enum(["new", "sold"]).catch("new"),
  lines: z.array(z.object({ price })),
}).transform((it) => ({ ...it, slug: it.name.toLowerCase() }));
const asStored = z.object({
  name,
  price: z.number(),
  at: z.date(),
  status: z.enum(["new", "sold"]),
  lines: z.array(z.object({ price: z.number() })),
  slug: z.string(),
});

Deno.test("what release 9 has stored through conversions opens whole", async () => {
  await using release = await Runtime.of(9);
  const ninth = await load(release);
  const at = new Date(5);
  const input = { name: "Tea", price: 5, at: at.toISOString(), status: "?", lines: [{ price: 2 }] };
  const stored = {
    name: "Tea",
    price: 500,
    at,
    status: "new",
    lines: [{ price: 200 }],
    slug: "tea",
  };
  const methods = {
    add: { input: z.int(), output: z.unknown() },
    rename: { input: name, output: z.void() },
  };
  const rename = (name: string, { state }) => void (state.name = name);
  const add = (cents: number, { state }) => (state.price += cents, state);
  const programWith = (code, state) => {
    const table = code.defineTable("product", { state, shards: 1 });
    const type = code.defineSession("cart", { version: 1, state, shards: 1, methods });
    const host = (
      node,
    ) => [node.host(table), node.host(type, { create: () => input, add, rename })];
    return { code, table, type, host };
  };
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const before = programWith(ninth, converting);
    const programs = new Map([["a", before]]);
    const { nodes, whenReady } = await startNodes(sim, programs);
    const node = nodes.get("a");
    await node.value.table(before.table).put("k", input);
    await node.value.session(before.type, "k").rename("Tee");
    await node.value.store("prices", converting).set("k", input);
    await node.stop();

    assert.throws(() => programWith(current, converting), /has a transform/);
    const after = programWith(current, asStored);
    programs.set("a", after);
    await node.start();
    await whenReady();
    const table = node.value.table(after.table);
    assert.deepEqual(await table.get("k"), stored);
    assert.deepEqual(await node.value.store("prices", converting).get("k"), stored);
    const changed = { ...stored, price: 501 };
    assert.deepEqual(await table.update("k", (it) => ({ price: it.price + 1 })), changed);
    await node.value.session(after.type, "k").add(1);
    assert.deepEqual(await node.value.session(after.type, "k").add(0), {
      ...changed,
      name: "Tee",
      slug: "tee",
    });
  });
});
