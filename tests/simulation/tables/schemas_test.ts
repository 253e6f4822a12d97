// Tables with schemas that normalize, refine or describe no object.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { foreign } from "./libraries.ts";

/** Hosts a table on one node. `deploy` replaces its schema, and returns the new client. */
async function start(sim, state) {
  const first = defineTable("item", { state, shards: 1 });
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(first));
  const clientOf = (type) => cluster.nodes.get("a")!.value.table(type);
  const deploy = async (state) => {
    const next = defineTable("item", { state, shards: 1 });
    await cluster.deploy("a", (it) => it.host(next));
    await clientOf(next).get("any", patient);
    return clientOf(next);
  };
  return { table: clientOf(first), deploy };
}

scenario("a record that its schema would not accept is read and changed", once, async (sim) => {
  const fields = { size: z.coerce.number(), name: z.string() };
  const { table, deploy } = await start(sim, z.object({ ...fields, color: z.string() }));
  await table.insert("1", { size: "3", name: "a", color: "red" });
  assert.deepEqual(await table.get("1"), { size: 3, name: "a", color: "red" });
  assert.deepEqual(await table.update("1", { name: "b" }), { size: 3, name: "b", color: "red" });

  const strict = await deploy(z.strictObject({ ...fields, name: z.string().min(2) }));
  assert.deepEqual(await strict.update("1", { size: "4" }), { size: 4, name: "b" });
  await assert.rejects(strict.update("1", { name: "c" }), /name: Too small/);
  await assert.rejects(strict.update("1", { colour: "blue" }), /colour/);
  const first = await deploy(z.object({ ...fields, color: z.string() }));
  assert.equal((await first.get("1")).color, "red");
});

scenario("older code keeps the unknown fields of a list's items", once, async (sim) => {
  const withItem = (item) => z.object({ name: z.string(), lines: z.array(item) });
  const line = z.object({ id: z.int() });
  const newer = withItem(line.extend({ note: z.string().optional() }));
  const { table, deploy } = await start(sim, newer);
  const one = { id: 1, note: "one" };
  const two = { id: 2, note: "two" };
  await table.insert("1", { name: "a", lines: [one, two] });

  const older = await deploy(withItem(line));
  const seen = await older.update("1", { name: "b" });
  assert.deepEqual(seen, { name: "b", lines: [{ id: 1 }, { id: 2 }] });
  await older.update("1", (it) => ({ lines: [{ id: 3 }, ...it.lines.toReversed()] }));
  await older.update("1", (it) => ({ lines: it.lines.map((it) => ({ ...it, id: 10 * it.id })) }));
  await older.put("1", { ...await older.get("1"), name: "c" });
  const kept = await (await deploy(newer)).get("1");
  assert.deepEqual(kept, {
    name: "c",
    lines: [{ id: 30 }, { ...two, id: 20 }, { ...one, id: 10 }],
  });
});

scenario("a put keeps the unknown fields of an edited item that has an id", once, async (sim) => {
  const withItem = (item) => z.object({ lines: z.array(item) });
  const line = z.object({ id: z.int(), count: z.int() });
  const newer = withItem(line.extend({ note: z.string().optional() }));
  const { table, deploy } = await start(sim, newer);
  await table.insert("1", {
    lines: [{ id: 1, count: 1, note: "a" }, { id: 2, count: 1, note: "b" }],
  });
  const lines = [{ id: 3, count: 1 }, { id: 1, count: 5 }];
  await (await deploy(withItem(line))).put("1", { lines });
  const kept = await (await deploy(newer)).get("1");
  assert.deepEqual(kept.lines, [lines[0], { ...lines[1], note: "a" }]);
});

scenario("update changes only an object, and only by an object", once, async (sim) => {
  const { table } = await start(sim, z.unknown());
  for (const value of ["text", new Map([[1, 2]]), [1], null]) {
    await table.put("1", value);
    await assert.rejects(table.update("1", { size: 1 }), {
      code: "invalid_argument",
      remedy: /put/,
    });
    assert.deepEqual(await table.get("1"), value);
  }
  await table.put("1", { size: 1 });
  await assert.rejects(table.update("1", new Map([["size", 2]])), /expected an object/);
});

/** Hosts the older schema, and returns a client with the newer one. */
async function onOlderHost(sim, older, newer) {
  const hosted = defineTable("item", { state: older, shards: 1 });
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(hosted));
  return cluster.node("a").table(defineTable("item", { state: newer, shards: 1 }));
}

scenario("an older host stores the update of a variant's new field", once, async (sim) => {
  const card = z.object({ kind: z.literal("card"), name: z.string() });
  const cash = z.object({ kind: z.literal("cash") });
  const pin = z.string().trim().optional();
  const table = await onOlderHost(
    sim,
    z.discriminatedUnion("kind", [cash, card]),
    z.discriminatedUnion("kind", [cash, card.extend({ pin })]),
  );
  await table.insert("1", { kind: "card", name: "a", pin: "1" });
  assert.equal((await table.update("1", { pin: " 2" })).pin, "2");
  assert.equal((await table.update("1", () => ({ pin: " 3" }))).pin, "3");
  assert.deepEqual(await table.update("1", { pin: null }), { kind: "card", name: "a" });
});

scenario("an older host stores a new field that needs its record to parse", once, async (sim) => {
  const withSlug = (schema) =>
    foreign(schema.transform((it) => ({ ...it, slug: it.name.toLowerCase() })));
  const older = z.object({ name: z.string(), inner: z.object({}) });
  const pin = z.string().trim().optional();
  const newer = older.extend({ pin, inner: z.object({ pin }) });
  const table = await onOlderHost(sim, withSlug(older), withSlug(newer));
  await table.insert("1", { name: "A", pin: "1", inner: { pin: "1" } });
  await table.update("1", { pin: " 2" });
  await table.update("1", { inner: { pin: " 3" } });
  const expected = { name: "B", slug: "b", pin: "2", inner: { pin: "3" } };
  assert.deepEqual(await table.update("1", { name: "B" }), expected);
});

for (const hosted of ["older", "newer"]) {
  scenario(`another library's schemas lose no field on the ${hosted} host`, once, async (sim) => {
    const typeWith = (added) => {
      const part = z.object({ id: z.int(), ...added });
      const state = foreign(part.extend({ inner: part.nullable(), items: z.array(part) }));
      return defineTable("item", { state, shards: 1 });
    };
    const types = { older: typeWith({}), newer: typeWith({ credits: z.int().default(0) }) };
    const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(types[hosted]));
    const older = cluster.node("a").table(types.older);
    const newer = cluster.node("a").table(types.newer);
    const recordOf = (part) => ({ ...part, inner: part, items: [part] });
    const whole = recordOf({ id: 1, credits: 50 });
    await newer.insert("1", whole);
    assert.deepEqual(await older.get("1"), recordOf({ id: 1 }));
    await older.put("1", { ...recordOf({ id: 1 }), id: 2 });
    assert.deepEqual(await newer.get("1"), { ...whole, id: 2 });
    await older.update("1", { inner: { id: 3 } });
    const changed = { ...whole, id: 4, inner: { id: 3, credits: 50 } };
    assert.deepEqual(await newer.update("1", { id: 4 }), changed);
    assert.equal((await newer.update("1", { credits: 40 })).credits, 40);
  });
}
