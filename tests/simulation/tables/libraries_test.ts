// The guards of tables and sessions, with the schemas of each library.
import assert from "node:assert/strict";
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { type } from "arktype";
import * as v from "valibot";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { libraries } from "./libraries.ts";

for (const [name, { fields, integer, object, array, state }] of Object.entries(libraries)) {
  scenario(`a table of ${name} has its guards beside a date and a trim`, once, async (sim) => {
    const lines = array(object({ id: integer, at: fields.at }));
    const schema = state(
      object({ name: fields.name, at: fields.at, credits: fields.credits, lines }),
    );
    const items = defineTable("item", { state: schema, shards: 1 });
    const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(items));
    const table = cluster.node("a").table(items);
    await table.insert("1", { name: " a ", at: new Date(5), lines: [] });
    await assert.rejects(table.update("1", { nmae: "b" }), /has no field "nmae"/);
    await assert.rejects(table.put("1", { lines: [{ id: 1, on: 1 }] }), /has no field "lines.on"/);
    await assert.rejects(table.update("1", { credits: null }), /credits/);
    assert.deepEqual(await table.update("1", { at: null }), { name: "a", credits: 7, lines: [] });
  });
}

scenario("a default is stored as it is declared, also beside a trim", once, async (sim) => {
  const state = z.object({
    name: z.string().min(2).trim(),
    website: z.url().default(""),
    language: z.string().toLowerCase().default("en-US"),
  });
  const users = defineTable("user", { state, shards: 1 });
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(users));
  const table = cluster.node("a").table(users);
  await table.put("ada", { name: "Ada" });
  assert.equal((await table.get("ada")).website, "");
  await assert.rejects(table.put("bob", { name: " B " }), /name: .* refuses its own output/);
});

const toCents = (euros: number): number => 100 * euros;
const valibotCents = v.pipe(v.number(), v.transform(toCents));
const converting = {
  Valibot: toStandardJsonSchema(v.object({ name: v.string(), price: valibotCents })),
  ArkType: type({ name: "string", price: type("number").pipe(toCents) }),
};

for (const [name, state] of Object.entries(converting)) {
  scenario(`no write stores a value that ${name} would convert again`, once, async (sim) => {
    const methods = { add: { input: z.int(), output: z.void() } };
    const add = (cents, { state }) => void (state.price += cents);
    const stored = { name: "Tea", price: 500 };
    const plain = z.object({ name: z.string(), price: z.number() });
    const typesWith = (state) => ({
      items: defineTable("item", { state, shards: 1 }),
      carts: defineSession("cart", { version: 1, state, shards: 1, methods }),
    });
    const hosting = ({ items, carts }) => (node) => {
      node.host(carts, { create: () => ({ ...stored }), add });
      return node.host(items);
    };
    const before = typesWith(plain);
    const cluster = await ProgramCluster.start(sim, "a", hosting(before));
    await cluster.node("a").table(before.items).put("k", stored);
    await cluster.node("a").session(before.carts, "k").add(1, patient);

    const { items, carts } = typesWith(state);
    await cluster.deploy("a", hosting({ items, carts }));
    const node = cluster.node("a");
    const table = node.table(items);
    const writes = [
      () => table.insert("new", stored),
      () => table.put("k", stored),
      () => table.update("k", { name: "Green tea" }),
      () => table.update("k", (it) => ({ price: it.price + 1 })),
      () => table.updateMany({ prefix: "" }, (it) => void it.price++),
      () => table.importMany([{ key: "new", state: stored }]),
    ];
    for (const write of writes) await assert.rejects(write, /price: .* stored value again/);
    for (const key of ["k", "new"]) await assert.rejects(node.session(carts, key).add(1, patient));
    assert.deepEqual(await table.getMany(["k", "new"]), [stored, undefined]);
    const sessions = await Array.fromAsync(node.sessions(carts).list(), (it) => it.state);
    assert.deepEqual(sessions, [{ ...stored, price: 501 }]);
  });
}

scenario("a value that its schema refuses once it is trimmed is not stored", once, async (sim) => {
  const items = defineTable("item", { state: z.object({ name: z.string().min(1).trim() }) });
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(items));
  const put = cluster.node("a").table(items).put("1", { name: " " });
  await assert.rejects(put, { code: "invalid_argument", message: /name: .* its own output/ });
});
