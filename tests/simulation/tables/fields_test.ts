// Writes that remove a field of a record, or have one that the table does not declare.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { foreign } from "./libraries.ts";

const state = z.object({
  title: z.string(),
  note: z.string().optional(),
  due: z.coerce.date().optional(),
  owner: z.string().nullable(),
  extra: z.unknown().optional(),
  likes: z.int().default(0),
  lines: z.array(z.object({ id: z.int(), text: z.string().optional() })).optional(),
});
const tableOf = (state, parts = {}) => defineTable("item", { state, shards: 1, ...parts });
const unknown = (field: string) => ({
  code: "invalid_argument",
  message: new RegExp(`"item" has no field "${field}"`),
});

/** Hosts a table on one node. `deploy` replaces its definition, and returns the new client. */
async function start(sim, type, options = {}) {
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(type, {}, options));
  const node = () => cluster.nodes.get("a")!.value;
  const deploy = async (next, handlers = {}) => {
    await cluster.deploy("a", (it) => it.host(next, handlers));
    await node().table(next).get("any", patient);
    return node().table(next);
  };
  return { node, table: node().table(type), deploy };
}

scenario("null removes an optional field, and undefined leaves it", once, async (sim) => {
  const items = tableOf(state, { indexes: { byNote: { on: ["note"], unique: true } } });
  const { node, table } = await start(sim, items);
  const full = { title: "a", note: "n", due: new Date(5), owner: "ada", extra: 1, likes: 3 };
  await table.insert("1", full);
  assert.deepEqual(await table.update("1", { note: undefined }), full);
  for (const field of ["title", "likes"]) {
    const refused = { code: "invalid_argument", message: new RegExp(field) };
    await assert.rejects(table.update("1", { [field]: null }), refused);
  }
  const cleared = { title: "a", owner: null, extra: null, likes: 3 };
  const nulls = { note: null, due: null, owner: null, extra: null };
  assert.deepEqual(await table.update("1", nulls), cleared);
  assert.deepEqual(await table.update("1", () => nulls), cleared);

  await table.insert("2", full); // The unique note is free again.
  await node().transaction((tx) => tx.table(items).update("2", nulls));
  assert.deepEqual(await table.getMany(["1", "2"]), [cleared, cleared]);
});

scenario("null removes a field whatever kind of schema declares it", once, async (sim) => {
  const note = z.string().optional();
  const size = z.coerce.number();
  const derived = foreign(z.object({ note }).transform((it) => ({ ...it, hasNote: "note" in it })));
  const union = z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("a"), note }),
    z.object({ kind: z.literal("b"), note: z.string().nullable() }),
  ]);
  const cases = [
    [z.strictObject({ note: z.string().exactOptional() }), {}, {}],
    [z.object({ note, size }), { size: "3" }, { size: 3 }],
    [derived, {}, { hasNote: false }],
    [union, { kind: "a" }, { kind: "a" }],
    [union, { kind: "b" }, { kind: "b", note: null }],
    [z.record(z.string(), z.string()), { other: "x" }, { other: "x" }],
    [z.looseObject({}), {}, { note: null }],
  ] as const;
  const { node } = await start(sim, tableOf(state));
  for (const [at, [state, others, expected]] of cases.entries()) {
    const type = defineTable(`case${at}`, { state, shards: 1 });
    await node().host(type).whenReady();
    await node().table(type).insert("1", { ...others, note: "n" });
    assert.deepEqual(await node().table(type).update("1", { note: null }), expected);
  }
});

scenario("a gateway's client removes a field, and authorize sees that", once, async (sim) => {
  const items = tableOf(state);
  const authorize = ({ method, input }) => method !== "update" || input.due !== null;
  const { node } = await start(sim, items, { authorize });
  const item = asClient(node(), { name: "ada" }).session(items, "1");
  await item.insert({ title: "a", note: "n", owner: null });
  await assert.rejects(item.update({ due: null }), { code: "permission_denied" });
  assert.deepEqual(await item.update({ note: null }), { title: "a", owner: null, likes: 0 });
  await assert.rejects(item.update({ notte: "n" }), unknown("notte"));
  await assert.rejects(item.put({ title: "a", owner: null, notte: "n" }), unknown("notte"));
});

Deno.test("an update's JSON Schema allows null for the optional fields", () => {
  const fields = state.pick({ title: true, note: true, likes: true });
  const { jsonSchema } = tableOf(fields).methods.update.input["~standard"];
  const { properties } = jsonSchema.input({ target: "draft-2020-12" });
  assert.deepEqual(properties.note, { anyOf: [{ type: "string" }, { type: "null" }] });
  assert.deepEqual([properties.title.type, properties.likes.type], ["string", "integer"]);
});

scenario("a write with a field that the table lacks is refused", once, async (sim) => {
  const items = tableOf(state);
  const { node, table } = await start(sim, items);
  const record = { title: "a", owner: null, likes: 0 };
  await table.insert("1", { ...record, absent: undefined });
  await assert.rejects(table.update("1", { title: "b", notte: "n" }), {
    message: /"notte".*title, note, due, owner, extra, likes, lines/,
    remedy: /retiredFields/,
  });
  const mistakes = [
    [{ notte: "n" }, "notte"],
    [{ notte: null }, "notte"],
    [{ constructor: 1 }, "constructor"],
    [{ lines: [{ id: 1 }, { id: 2, txet: "t" }] }, "lines.txet"],
  ] as const;
  for (const [fields, name] of mistakes) {
    const whole = { ...record, ...fields };
    await assert.rejects(table.insert("2", whole), unknown(name));
    await assert.rejects(table.put("1", whole), unknown(name));
    await assert.rejects(table.update("1", fields), unknown(name));
    await assert.rejects(table.update("1", () => fields), unknown(name));
    await assert.rejects(
      node().transaction((tx) => tx.table(items).put("2", whole)),
      unknown(name),
    );
  }
  assert.deepEqual(await table.getMany(["1", "2"]), [record, undefined]);
});

scenario("a field that another library derives or keeps is not refused", once, async (sim) => {
  const deriving = z.object({ name: z.string(), more: z.looseObject({}) })
    .transform((it) => ({ ...it, slug: it.name.toLowerCase() }));
  const { table: derived } = await start(sim, tableOf(foreign(deriving)));
  await derived.insert("2", { name: "A", more: { any: 1 } });
  await derived.insert("3", await derived.get("2"));
  assert.equal((await derived.update("3", (it) => ({ ...it, name: "B" }))).slug, "b");
  await assert.rejects(derived.update("3", { nmae: "C" }), unknown("nmae"));
});

scenario("the fields of another version are not taken for mistakes", once, async (sim) => {
  const fields = { title: z.string(), at: z.date().optional() };
  const newer = tableOf(z.object({ ...fields, color: z.string().optional() }), { version: 2 });
  const older = tableOf(z.object(fields));
  const { node, table, deploy } = await start(sim, newer);
  await table.insert("1", { title: "a", color: "red" });

  const rolledBack = await deploy(older);
  await rolledBack.update("1", (it) => ({ ...it, title: "b" }));
  await rolledBack.put("1", { title: "c", color: "red" });
  await node().transaction(async (tx) => {
    await tx.table(older).insert("copy", await tx.table(older).get("1"));
  });
  await assert.rejects(rolledBack.update("1", { color: "blue" }), unknown("color"));
  await node().table(newer).put("3", { title: "c", color: "red" });
  assert.deepEqual(await node().table(newer).update("3", { color: null }), { title: "c" });
  assert.deepEqual(await (await deploy(newer)).get("1"), { title: "c", color: "red" });

  await deploy(tableOf(z.object(fields), { version: 3, retiredFields: ["color"] }));
  await node().table(newer).insert("2", { title: "a", color: "red" });
  assert.deepEqual(await node().table(newer).update("2", { color: "blue" }), {
    title: "a",
    color: "blue",
  });
});

scenario("migrate never gets a null that was meant to remove a field", once, async (sim) => {
  const inCents = tableOf(z.object({ cents: z.int().optional() }));
  const inEuros = tableOf(z.object({ euros: z.number().optional() }), { stateVersion: 2 });
  const { node, table, deploy } = await start(sim, inCents);
  await table.insert("1", { cents: 250 });
  const migrate = ({ cents }) => cents === undefined ? {} : { euros: cents / 100 };
  const newer = await deploy(inEuros, { migrate });
  await node().table(inCents).insert("2", { cents: 250 });
  assert.deepEqual(await node().table(inCents).update("1", { cents: null }), {});
  assert.deepEqual(await newer.getMany(["1", "2"]), [{}, { euros: 2.5 }]);
  assert.deepEqual(await newer.update("2", { euros: null }), {});
});

scenario("null is not coerced to a value of a field that must stay", once, async (sim) => {
  const state = z.object({
    at: z.coerce.date(),
    count: z.coerce.number().default(1),
    label: z.string().nullable(),
    custom: z.custom((it) => it === null || it === 1),
  });
  const { table } = await start(sim, tableOf(state));
  const record = { at: new Date(5), count: 5, label: "a", custom: 1 };
  await table.insert("1", record);
  for (const field of ["at", "count"]) {
    const refused = { code: "invalid_argument", message: new RegExp(`${field}: `) };
    await assert.rejects(table.update("1", { [field]: null }), refused);
  }
  const changed = await table.update("1", { label: null, custom: null });
  assert.deepEqual(changed, { ...record, label: null, custom: null });
});

scenario("an update stores no unchecked value in a retired field", once, async (sim) => {
  const role = z.string().optional();
  const before = tableOf(z.object({ role, team: z.object({ role }) }));
  const after = tableOf(z.object({ team: z.object({}) }), { version: 2, retiredFields: ["role"] });
  const { table, deploy } = await start(sim, before);
  const record = { role: "guest", team: { role: "guest" } };
  await table.insert("1", record);
  await (await deploy(after)).update("1", { role: null, team: { role: 7 } });
  assert.deepEqual(await (await deploy(before)).get("1"), record);
});

scenario("an update has the fields of its record's variant", once, async (sim) => {
  const state = z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("circle"), radius: z.int() }),
    z.object({ kind: z.literal("square"), side: z.int() }),
  ]);
  const { table } = await start(sim, tableOf(state));
  await table.insert("1", { kind: "circle", radius: 1 });
  await assert.rejects(table.update("1", { side: 2 }), unknown("side"));
  const square = { kind: "square", side: 2 };
  assert.deepEqual(await table.update("1", (it) => ({ ...it, ...square })), square);
});

scenario("a tag with several values selects its variant of a union", once, async (sim) => {
  const union = z.discriminatedUnion("kind", [
    z.object({ kind: z.enum(["a", "b"]), note: z.string().optional() }),
    z.object({ kind: z.literal(["c", "d"]), note: z.string().nullable(), size: z.int() }),
  ]);
  const { table } = await start(sim, tableOf(union));
  await assert.rejects(table.put("1", { kind: "a", size: 1 }), unknown("size"));
  await table.put("1", { kind: "a", note: "n" });
  await assert.rejects(table.update("1", { size: 1 }), unknown("size"));
  assert.deepEqual(await table.update("1", { note: null }), { kind: "a" });
  const other = { kind: "d", note: null, size: 1 };
  assert.deepEqual(await table.update("1", other), other);
  await assert.rejects(table.update("1", { kind: "e" }), /kind/);
});

scenario("a field that only another variant or position keeps is refused", once, async (sim) => {
  const email = z.object({ email: z.string() });
  const phone = z.object({ phone: z.string(), note: z.string().optional() });
  const contact = z.union([email, phone]);
  const lost = (field: string) => ({
    code: "invalid_argument",
    message: new RegExp(`"item" would lose the field "${field}"`),
  });
  const both = { email: "e", phone: "p" };
  const { table, deploy } = await start(sim, tableOf(contact));
  await assert.rejects(table.insert("1", both), lost("phone"));
  await table.insert("1", { email: "e" });
  await assert.rejects(table.update("1", { note: "n" }), lost("note"));
  await assert.rejects(table.update("1", { phone: "p" }), lost("phone"));
  await table.put("1", { phone: "p", note: "n" });
  await assert.rejects(table.put("1", both), lost("phone"));
  await assert.rejects(table.update("1", { email: "e" }), lost("phone"));
  assert.deepEqual(await table.update("1", { note: null }), { phone: "p" });
  assert.deepEqual(await table.update("1", { phone: null, email: "e" }), { email: "e" });

  const title = z.coerce.number();
  const fields = { contact, pair: z.tuple([email, phone]), title };
  const nested = await deploy(tableOf(z.object(fields).partial()));
  const record = { title: "5", contact: { phone: "p" }, pair: [{ email: "e" }, { phone: "p" }] };
  await nested.insert("2", record);
  await assert.rejects(nested.update("2", { contact: both }), lost("contact.phone"));
  await assert.rejects(nested.update("2", { title: null, contact: both }), lost("contact.phone"));
  await assert.rejects(nested.update("2", { pair: [{ email: "e" }, both] }), lost("pair.email"));
  await assert.rejects(nested.update("2", { contact: { phone: 5 } }), /contact/);
  assert.deepEqual(await nested.get("2"), { ...record, title: 5 });
});

scenario("a schema of another library may move items", once, async (sim) => {
  const id = z.int();
  const user = z.union([z.object({ id, name: z.string() }), z.object({ id })]);
  const sorted = z.array(user).transform((all) => all.toSorted((a, b) => b.id - a.id));
  const users = [{ id: 1, name: "a" }, { id: 2 }];
  const { table } = await start(sim, tableOf(foreign(z.object({ users: sorted }))));
  for (const method of ["insert", "put"]) {
    await table[method]("1", { users });
    assert.deepEqual(await table.get("1"), { users: users.toReversed() });
  }
});
