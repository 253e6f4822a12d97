// Tables while two versions of their code run.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const hosting = (type, handlers = {}) => (node) => node.host(type, handlers);
const on = (cluster, name: string, type) => cluster.nodes.get(name).value.table(type);

const inCents = defineTable("item", { state: z.object({ name: z.string(), cents: z.int() }) });
const inEuros = defineTable("item", {
  stateVersion: 2,
  state: z.object({ name: z.string(), euros: z.number() }),
});
const migrate = ({ cents, ...rest }) => ({ ...rest, euros: cents / 100 });

scenario("a record of another layout is converted or refused", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", hosting(inCents));
  const older = on(cluster, "a", inCents);
  for (const name of "uvwx") await older.insert(name, { name, cents: 250 });
  await cluster.deploy("c", hosting(inEuros, { migrate }));
  const newer = on(cluster, "c", inEuros);
  assert.equal((await newer.getMany([..."uvwxyabcdefgh"])).filter(Boolean).length, 4);
  assert.deepEqual(cluster.nodes.get("c")!.value.health().reasons, []);

  assert.deepEqual(
    await newer.getMany("uv".split("")),
    [..."uv"].map((name) => ({ name, euros: 2.5 })),
  );
  assert.deepEqual(
    await older.getMany("uv".split("")),
    [..."uv"].map((name) => ({ name, cents: 250 })),
  );
  assert.deepEqual(await older.update("u", { cents: 300 }), { name: "u", cents: 300 });
  await older.insert("y", { name: "y", cents: 50 });
  assert.deepEqual(await newer.getMany(["u", "y"]), [{ name: "u", euros: 3 }, {
    name: "y",
    euros: 0.5,
  }]);
  assert.deepEqual(await newer.update("v", { name: "V" }), { name: "V", euros: 2.5 });

  const refused = {
    code: "unavailable",
    message: /has state version 2, but this program has version 1/,
  };
  await assert.rejects(older.get("v"), refused);
  await assert.rejects(older.update("v", { cents: 1 }), refused);
  await assert.rejects(older.put("v", { name: 7, cents: 1 }), { code: "invalid_argument" });
  assert.equal(await older.delete("v"), true);
});

scenario("a newer layout is refused while no host has it", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting(inCents));
  const sameVersion = defineTable("item", { ...inEuros.session, version: 1 });
  for (const type of [inEuros, sameVersion]) {
    const inserting = on(cluster, "a", type).insert("u", { name: "u", euros: 1 });
    await assert.rejects(inserting, { code: "unavailable" });
  }
  assert.equal(await on(cluster, "a", inCents).count(), 0);
});

scenario("older code keeps the fields that newer code has added", once, async (sim) => {
  const fields = { name: z.string(), size: z.object({ width: z.int() }) };
  const first = defineTable("item", { state: z.object(fields) });
  const size = fields.size.extend({ height: z.int().optional() });
  const second = defineTable("item", {
    version: 2,
    state: z.object({ ...fields, size, color: z.string().optional() }),
  });
  const cluster = await ProgramCluster.start(sim, "a", hosting(second));
  await on(cluster, "a", second).insert("u", {
    name: "u",
    color: "red",
    size: { width: 1, height: 2 },
  });
  await cluster.deploy("a", hosting(first));
  const older = on(cluster, "a", first);
  assert.deepEqual(await older.get("u", patient), { name: "u", size: { width: 1 } });
  await older.update("u", { size: { width: 3 } });
  await older.put("u", { ...await older.get("u"), name: "U" });
  assert.equal((await on(cluster, "a", second).update("u", { color: "blue" })).size.height, 2);
  await cluster.deploy("a", hosting(second));
  const kept = { name: "U", color: "blue", size: { width: 3, height: 2 } };
  assert.deepEqual(await on(cluster, "a", second).get("u", patient), kept);
});

extendedScenario("a session type becomes a table in a rolling deploy", once, async (sim) => {
  const state = z.object({ name: z.string(), cents: z.int() });
  const raise = { input: z.int(), output: z.int() };
  const type = defineSession("item", {
    version: 1,
    shards: 8,
    state,
    methods: { raise, get: { input: z.void(), output: state, readOnly: true } },
  });
  const table = defineTable("item", { version: 2, shards: 8, state, methods: { raise } });
  const own = {
    create: (name) => ({ name, cents: 0 }),
    raise: (by, { state }) => state.cents += by,
  };
  const cluster = await ProgramCluster.start(
    sim,
    "abc",
    hosting(type, { ...own, get: (_, it) => it.state }),
  );
  const keys = [..."stuvwx"];
  const raiseAll = () =>
    Promise.all(
      keys.map((it) => cluster.nodes.get("a")!.value.session(type, it).raise(5, patient)),
    );
  await raiseAll();
  await cluster.deploy("c", hosting(table, own));
  const found = await on(cluster, "c", table).getMany([...keys, "absent"], patient);
  assert.deepEqual(found, [...keys.map((name) => ({ name, cents: 5 })), undefined]);
  assert.deepEqual(await raiseAll(), keys.map(() => 10));
  assert.equal(await cluster.nodes.get("c")!.value.session(table, "new").raise(1, patient), 1);
});

scenario(
  "a write from an older layout has its own defaults, and keeps new fields",
  once,
  async (sim) => {
    const cents = z.number().default(100);
    const first = defineTable("item", { state: z.object({ name: z.string(), cents }) });
    const second = defineTable("item", {
      stateVersion: 2,
      state: inEuros.session.state.extend({ stock: z.int().default(0) }),
    });
    const cluster = await ProgramCluster.start(sim, "a", hosting(second, { migrate }));
    const older = on(cluster, "a", first);
    const newer = on(cluster, "a", second);
    await older.insert("u", { name: "u" });
    assert.deepEqual(await newer.update("u", { stock: 5 }), { name: "u", euros: 1, stock: 5 });
    await older.put("u", { name: "U", cents: 200 });
    assert.deepEqual(await newer.get("u"), { name: "U", euros: 2, stock: 5 });
    await assert.rejects(older.put("u", { name: "U", cents: "2" }), {
      code: "invalid_argument",
      message: /cents/,
    });
  },
);

scenario("writes to a host with another schema keep their order", once, async (sim) => {
  const name = z.string().toUpperCase().refine(() => Promise.resolve(true));
  const hosted = defineTable("item", { state: z.object({ name }) });
  const calling = defineTable("item", { state: z.object({ name, size: z.int().default(1) }) });
  const cluster = await ProgramCluster.start(sim, "a", hosting(hosted));
  const table = on(cluster, "a", calling);
  const results = await Promise.all([
    table.put("u", { name: "a" }),
    table.update("u", { size: 2 }),
    table.update("u", { size: "3" }).catch((it) => it.code),
    table.delete("u"),
    table.insert("u", { name: "b", size: 4 }),
  ]);
  assert.deepEqual(results, [
    undefined,
    { name: "A", size: 2 },
    "invalid_argument",
    true,
    undefined,
  ]);
  assert.deepEqual(await table.get("u"), { name: "B", size: 4 });
  await assert.rejects(table.put("u", { name: "c", sise: 5 }), /has no field "sise"/);
});

scenario("a bulk update erases a field only if it is retired", once, async (sim) => {
  const state = z.object({ name: z.string() });
  const optional = z.string().optional();
  const wide = defineTable("item", {
    state: state.extend({ passport: optional, color: optional }),
  });
  const narrow = defineTable("item", { state, retiredFields: ["passport"] });
  const cluster = await ProgramCluster.start(sim, "a", hosting(narrow));
  await on(cluster, "a", wide).insert("u", { name: "u", passport: "X1", color: "red" });
  await on(cluster, "a", narrow).updateMany({ prefix: "" }, ({ name }, session) => {
    session.state = { name };
  });
  assert.deepEqual(await on(cluster, "a", wide).get("u"), { name: "u", color: "red" });
});

scenario("an import replaces only the fields that its caller declares", once, async (sim) => {
  const state = z.object({ name: z.string(), note: z.string().optional() });
  const narrow = defineTable("item", { state });
  const wide = defineTable("item", { state: state.extend({ credits: z.int().default(0) }) });
  const cluster = await ProgramCluster.start(sim, "a", hosting(wide));
  const overwrite = (type) =>
    on(cluster, "a", type).importMany([{ key: "u", state: { name: "U" } }], { overwrite: true });
  for (const hosted of [wide, narrow]) {
    await cluster.deploy("a", hosting(hosted));
    const table = on(cluster, "a", wide);
    await table.put("u", { name: "u", note: "n", credits: 50 }, patient);
    await overwrite(narrow);
    assert.deepEqual(await table.get("u"), { name: "U", credits: 50 });
    assert.equal((await overwrite(narrow)).unchanged, 1);
    await overwrite(wide);
    assert.deepEqual(await table.get("u"), { name: "U", credits: 0 });
  }
});
