// Mistakes that types do not always catch, and that would otherwise go unnoticed.
import assert from "node:assert/strict";
import { z } from "zod";
import { anyOf, defineSession, defineTable } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const state = z.object({
  email: z.string(),
  rank: z.int(),
  at: z.date(),
  size: z.coerce.number(),
  tags: z.array(z.object({ id: z.union([z.bigint(), z.boolean()]).nullable() })),
});
const indexes = {
  byEmail: { on: ["email"], orderBy: "rank" },
  byTime: { on: [], orderBy: "at" },
  byTag: { on: ["tags.id"], orderBy: "size" },
};
const users = defineTable("user", { state, indexes, shards: 1 });
const ada = { email: "a", rank: 7, at: new Date(5), size: "3", tags: [{ id: 1n }, { id: null }] };
const refused = (message: RegExp) => ({ code: "invalid_argument", message });

async function start(sim) {
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(users));
  const node = cluster.nodes.get("a")!.value;
  await node.table(users).put("ada", ada);
  return node;
}

scenario("a table refuses a handler for one of its standard methods", once, async (sim) => {
  const node = await start(sim);
  const other = defineTable("other", { state });
  for (const name of ["get", "insert", "put", "update", "delete"]) {
    const expected = refused(new RegExp(`other: the handler "${name}" would never run`));
    assert.throws(() => node.host(other, { [name]: () => {} }), expected);
  }
  await node.host(other, { create: () => ada, get: undefined }).whenReady();
});

scenario("a query refuses to choose a field that no state can have", once, async (sim) => {
  const node = await start(sim);
  const query = node.table(users).index("byTime", {});
  const options = { fields: ["rank", "emial"] };
  const typo = refused(/"user" has no field "emial".*"email"/);
  await assert.rejects(query.page(options), typo);
  await assert.rejects(query.first(options), typo);
  await assert.rejects(async () => await query.list(options).next(), typo);
  await assert.rejects(async () => await query.watch(options).next(), typo);
  await assert.rejects(query.page({ fields: ["tags.id"] }), refused(/no field "tags.id"/));

  const id = z.int();
  const plain = z.object({ id, n: z.int() });
  const dotted = z.object({ id, "a.b": z.int() });
  const allowing = [
    [z.looseObject({ id }), { "a.b": 1 }],
    [dotted, { "a.b": 1 }],
    [z.union([plain, dotted]), { "a.b": 1 }],
  ] as const;
  for (const [at, [state, record]] of allowing.entries()) {
    const type = defineTable(`case${at}`, { state, shards: 1, indexes: { byId: { on: ["id"] } } });
    await node.host(type).whenReady();
    await node.table(type).put("k", { id: 1, ...record });
    const found = await node.table(type).index("byId", { id: 1 }).first({ fields: ["a.b"] });
    assert.deepEqual(found.state, { "a.b": 1 });
  }
});

scenario("a table refuses a condition of a kind that its field never has", once, async (sim) => {
  const node = await start(sim);
  const table = node.table(users);
  const wrong = [
    ["byEmail", { email: "a", rank: { gte: "5" } }, /"rank" needs a number, but got a string/],
    ["byEmail", { email: 5 }, /"email" needs a string, but got a number/],
    ["byEmail", { email: anyOf(["a", null]) }, /"email" needs a string, but got null/],
    ["byTime", { at: { gt: new Date(0), lt: 9 } }, /"at" needs a date, but got a number/],
    ["byTag", { "tags.id": 1 }, /"tags.id" needs a bigint or a boolean or null, but/],
  ] as const;
  for (const [index, where, message] of wrong) {
    assert.throws(() => table.index(index, where), refused(message));
    await assert.rejects(async () => await table.deleteMany({ index, where }), refused(message));
  }
  const right = [
    ["byEmail", { email: "a", rank: { gte: 6.5, lt: undefined } }],
    ["byTime", { at: { gt: new Date(0) } }],
    ["byTag", { "tags.id": anyOf([1n, true, null]), size: { gte: 3 } }],
  ] as const;
  for (const [index, where] of right) assert.equal(await table.index(index, where).count(), 1);

  const methods = { read: { input: z.void(), output: z.void() } };
  const type = defineSession("person", { version: 1, shards: 1, state, indexes, methods });
  await node.host(type, { create: () => ada, read() {} }).whenReady();
  assert.throws(() => node.sessions(type).index("byEmail", { email: 5 }), refused(/"email" needs/));
});
