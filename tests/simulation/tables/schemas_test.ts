// Tables with schemas that transform, refine or describe no object.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { askAdmin } from "../sessions/admin.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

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

scenario("a transform runs once for each value that is written", once, async (sim) => {
  const state = z.object({ price: z.number().transform((it) => it * 100), name: z.string() })
    .transform((it) => ({ ...it, slug: it.name.toLowerCase() }));
  const { table } = await start(sim, state);
  await table.insert("1", { price: 2, name: "A" });
  assert.deepEqual(await table.get("1"), { price: 200, name: "A", slug: "a" });
  const renamed = { price: 200, name: "B", slug: "b" };
  assert.deepEqual(await table.update("1", { name: "B" }), renamed);
  assert.deepEqual(await table.getMany(["1", "2"]), [renamed, undefined]);
  assert.equal((await table.update("1", { price: 200 })).price, 20_000);
});

scenario("a record whose transform has given undefined can be changed", once, async (sim) => {
  const fields = { note: z.string().transform((it) => it || undefined), name: z.string() };
  const { table } = await start(sim, z.object(fields).refine((it) => it.name !== it.note));
  await table.insert("1", { note: "", name: "a" });
  assert.equal((await table.update("1", { name: "b" })).name, "b");
  assert.equal((await table.update("1", (it) => ({ ...it, name: "c" }))).name, "c");
  assert.equal((await table.update("1", { note: "moss" })).note, "moss");
});

scenario("a record that its schema would not accept is read and changed", once, async (sim) => {
  const fields = { size: z.string().transform(Number), name: z.string() };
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

scenario("a session's handlers and migrate transform only new values", once, async (sim) => {
  const price = z.number().transform((euros) => 100 * euros);
  const at = z.iso.datetime().transform((it) => new Date(it));
  const state = z.object({ at, prices: z.array(price) });
  const methods = { add: { input: z.number(), output: z.unknown() } };
  const typeAt = (stateVersion) =>
    defineSession("cart", { version: 1, shards: 1, stateVersion, state, methods });
  const handlers = {
    create: () => ({ at: new Date(5).toISOString(), prices: [1] }),
    add: (euros, { state }) => void state.prices.unshift(euros),
    migrate: (stored) => stored,
  };
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(typeAt(1), handlers));
  for (const euros of [2, 3]) await cluster.node("a").session(typeAt(1), "k").add(euros);
  await cluster.deploy("a", (it) => it.host(typeAt(2), handlers));
  await cluster.node("a").session(typeAt(2), "k").add(4, patient);
  const [entry] = await Array.fromAsync(cluster.node("a").sessions(typeAt(2)).list());
  assert.deepEqual(entry.state, { at: new Date(5), prices: [400, 300, 200, 100] });
});

scenario(
  "an update's input is transformed even if another key has that value",
  once,
  async (sim) => {
    const { table } = await start(
      sim,
      z.record(z.string(), z.number().transform((it) => 100 * it)),
    );
    await table.insert("1", { a: 5 });
    assert.deepEqual(await table.update("1", { b: 500 }), { a: 500, b: 50_000 });
  },
);

scenario("the import of an export transforms nothing again", once, async (sim) => {
  const cents = z.number().transform((euros) => 100 * euros);
  const type = defineTable("item", { shards: 1, state: z.object({ cents }) });
  const node = (await ProgramCluster.start(sim, "a", (it) => it.host(type))).node("a");
  await node.table(type).insert("k", { cents: 5 });
  const exported = await askAdmin(node, "GET", "export", "item/export");
  await node.table(type).delete("k");
  const lines = exported.lines.map((it) => JSON.stringify(it));
  await askAdmin(node, "POST", "import", "item/import?id=1", { lines });
  assert.deepEqual(await node.table(type).get("k"), { cents: 500 });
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
  const pin = z.string().transform((it) => `#${it}`).optional();
  const table = await onOlderHost(
    sim,
    z.discriminatedUnion("kind", [cash, card]),
    z.discriminatedUnion("kind", [cash, card.extend({ pin })]),
  );
  await table.insert("1", { kind: "card", name: "a", pin: "1" });
  assert.equal((await table.update("1", { pin: "2" })).pin, "#2");
  assert.equal((await table.update("1", () => ({ pin: "3" }))).pin, "#3");
  assert.deepEqual(await table.update("1", { pin: null }), { kind: "card", name: "a" });
});

scenario("an older host refuses a new field that only the caller can parse", once, async (sim) => {
  const withSlug = (it) => ({ ...it, slug: it.name.toLowerCase() });
  const older = z.object({ name: z.string(), inner: z.object({}) });
  const pin = z.string().optional();
  const newer = older.extend({ pin, inner: z.object({ pin }) });
  const table = await onOlderHost(sim, older.transform(withSlug), newer.transform(withSlug));
  const record = { name: "A", pin: "1", inner: { pin: "1" } };
  await table.insert("1", record);
  for (const changes of [{ pin: "2" }, { inner: { pin: "2" } }]) {
    await assert.rejects(table.update("1", changes), { code: "unavailable", message: /pin/ });
  }
  assert.deepEqual(await table.update("1", { name: "B" }), { ...record, name: "B", slug: "b" });
});

/** Returns a schema as another library would offer it. */
function foreign(schema) {
  const { validate, jsonSchema } = schema["~standard"];
  return { "~standard": { version: 1, vendor: "other", validate, jsonSchema } };
}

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
    const spending = newer.update("1", { credits: 40 });
    if (hosted === "newer") assert.equal((await spending).credits, 40);
    else await assert.rejects(spending, { code: "unavailable", message: /credits/ });
  });
}
