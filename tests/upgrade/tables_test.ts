// Tables whose callers and hosts run this code and the previous release.
import assert from "node:assert/strict";
import { z } from "zod";
import * as current from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { asClient } from "../../testing.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const narrow = z.object({
  name: z.string(),
  likes: z.int().default(0),
  note: z.string().optional(),
});
const wide = narrow.extend({ cents: z.int().optional() });

/** Uses each method of a table. */
async function useRecord(node, type): Promise<void> {
  const table = node.table(type);
  await table.insert("k", { name: "a", note: "n" });
  await table.put("k", { name: "b", note: "n" });
  await table.update("k", (it) => ({ likes: it.likes + 1 }));
  const record = { name: "b", likes: 1 };
  assert.deepEqual(await table.update("k", { note: null }), record);
  assert.deepEqual(await table.getMany(["k", "absent"]), [record, undefined]);
  assert.deepEqual((await Array.fromAsync(table.list())).map((it) => it.state), [record]);
  assert.equal(await table.delete("k"), true);
}

Deno.test("a table's calls pass between releases, and lose no field", async () => {
  await using release = await Runtime.of(previousRelease);
  const older = {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
  const code = { a: older, b: { ...current, simulatedNode } };
  const plugins = { static: { seeds: ["a:7000", "b:7000"] }, raft: true };
  const typeOf = (on, host, state) => code[on].defineTable(`table-${host}`, { state, shards: 1 });
  const inMemory = (on) =>
    code[on].defineTable("memory", { state: narrow, shards: 1, durability: "memory" });
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const nodes = {};
    for (const name of "ab") {
      nodes[name] = (await sim.node(name, code[name].simulatedNode({ plugins }))).value;
      nodes[name].host(typeOf(name, name, narrow));
    }
    nodes.a.host(inMemory("a"));
    await sim.run(15_000);
    for (const [from, to] of ["ab", "ba"]) await useRecord(nodes[from], typeOf(from, to, narrow));

    // Each release keeps the field that it does not declare, as a caller and as a host.
    for (const [from, to] of ["ab", "ba"]) {
      for (const host of "ab") {
        const wider = nodes[from].table(typeOf(from, host, wide));
        const narrower = nodes[to].table(typeOf(to, host, narrow));
        await wider.put(from, { name: "a", cents: 200 });
        await narrower.put(from, { name: "b" });
        await narrower.update(from, (it) => ({ ...it, likes: 1 }));
        assert.deepEqual(await narrower.get(from), { name: "b", likes: 1 });
        assert.deepEqual(await wider.get(from), { name: "b", likes: 1, cents: 200 });
      }
    }

    // The host checks the condition of an update, so concurrent ones lose nothing.
    const memory = nodes.b.table(inMemory("b"));
    await memory.insert("k", { name: "a" });
    const like = (table) => table.update("k", (it) => ({ likes: it.likes + 1 }));
    await Promise.all([like(memory), like(nodes.a.table(inMemory("a")))]);
    assert.equal((await memory.get("k")).likes, 2);
  });
});

Deno.test("records and jobs are watched at a host of the previous release", async () => {
  await using release = await Runtime.of(previousRelease);
  const older = {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const parts = { state: narrow, shards: 1 };
  const type = current.defineTable("notes", parts);
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { value: host } = await sim.node("a", older.simulatedNode({ plugins }));
    host.host(older.defineTable("notes", parts), {}, { authorize: () => true });
    const { value: node } = await sim.node(
      "b",
      simulatedNode({ node: { type: "rhizomorph" }, plugins }),
    );
    await sim.run(15_000);
    const queue = node.queue(current.defineQueue("letters", { version: 1, input: z.int() }));
    const { id } = await queue.add(1);
    const watches = [
      node.table(type).watch("k"),
      asClient(node, { name: "ada" }).session(type, "k").watch()[Symbol.asyncIterator](),
      queue.watch(id),
    ];
    const next = async () =>
      (await Promise.all(watches.map((it) => it.next()))).map(({ value }) =>
        value?.name ?? value?.state
      );
    assert.deepEqual(await next(), [undefined, undefined, "waiting"]);
    const changed = next();
    await sim.run(30_000);
    await Promise.all([node.table(type).put("k", { name: "new" }), queue.cancel(id)]);
    const sinceMs = sim.now;
    assert.deepEqual(await changed, ["new", "new", "cancelled"]);
    assert.ok(sim.now - sinceMs < 1500);
    for (const watch of watches) await watch.return();
  });
});
