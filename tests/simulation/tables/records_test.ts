// The methods of a table, by themselves and in transactions.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable, isUniqueViolation } from "../../../mod.ts";
import { ServiceServer } from "../../../plugins/communication/services/server/server.ts";
import { scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const state = z.object({
  name: z.string(),
  likes: z.int().min(0).default(0),
  bio: z.string().optional(),
});
const users = defineTable("user", {
  state,
  history: "1h",
  indexes: { byName: { on: ["name"], unique: true } },
});
const start = async (sim, names: string, program = (it) => it.host(users)) => {
  const cluster = await ProgramCluster.start(sim, names, program);
  const { value: node } = cluster.nodes.get("a")!;
  return { cluster, node, table: node.table(users) };
};

/** Records the calls that reach any node's server for the table. */
function recordRequests() {
  const { request } = ServiceServer.prototype;
  const routes: string[] = [];
  ServiceServer.prototype.request = function (exchange, fields, ...rest) {
    if (fields.route?.startsWith("user/")) routes.push(fields.route);
    return request.call(this, exchange, fields, ...rest);
  };
  return { routes, [Symbol.dispose]: () => void (ServiceServer.prototype.request = request) };
}

scenario("a table inserts, reads, changes and deletes records", once, async (sim) => {
  const { table } = await start(sim, "a");
  assert.equal(await table.get("1"), undefined);
  assert.equal(await table.delete("1"), false);
  await assert.rejects(table.update("1", { likes: 1 }), { code: "not_found" });
  await assert.rejects(table.update("1", () => ({})), { code: "not_found" });
  assert.equal(await table.count(), 0);

  await table.insert("1", { name: "ada", bio: "counts" });
  await assert.rejects(table.insert("1", { name: "bob" }), { code: "conflict" });
  const violation = await table.insert("2", { name: "ada" }).catch((error) => error);
  assert.ok(isUniqueViolation(violation));
  assert.deepEqual(violation.details, { type: "user", index: "byName" });
  assert.equal(isUniqueViolation(await table.insert("1", { name: "a" }).catch((it) => it)), false);
  await assert.rejects(table.insert("2", { name: 7 }), {
    code: "invalid_argument",
    message: /name/,
  });
  await assert.rejects(table.update("1", { likes: -1 }), {
    code: "invalid_argument",
    message: /likes/,
  });
  await assert.rejects(table.update("1", (it) => void it.likes++), /must return the changes/);
  assert.deepEqual(await table.getMany(["", "k".repeat(5000)]), [undefined, undefined]);
  await assert.rejects(table.get(7), { code: "invalid_argument" });
  await assert.rejects(table.put("", { name: "ada" }), { code: "invalid_argument" });
  const changed = await table.update("1", { likes: 2, name: undefined });
  assert.deepEqual(changed, { name: "ada", likes: 2, bio: "counts" });
  assert.equal((await table.index("byName", { name: "ada" }).first())?.state.likes, 2);

  await table.put("1", { name: "ada" });
  assert.deepEqual(await table.get("1"), { name: "ada", likes: 0 });
  assert.equal(await table.delete("1"), true);
  assert.equal(await table.get("1"), undefined);
  const causes = await Array.fromAsync(table.history("1"), (it) => it.cause.name);
  assert.deepEqual(causes, ["delete", "put", "update", "insert"]);
});

scenario("concurrent updates of one record lose none, also in a crash", once, async (sim) => {
  const { cluster, table } = await start(sim, "abc");
  await cluster.spread("user");
  const key = ["1", "2", "3", "4", "5", "6"].find((it) => cluster.ownerOf("user", it) === "c")!;
  await table.insert(key, { name: "ada" });
  const like = (name: string) =>
    cluster.nodes.get(name)!.value.table(users).update(
      key,
      (it) => ({ likes: it.likes + 1 }),
      patient,
    );
  const all = Array.from({ length: 100 }, (_, at) => like("ab"[at % 2]));
  await all[20];
  cluster.nodes.get("c")!.crash();
  const seen = (await Promise.all(all)).map((it) => it.likes);
  assert.equal(new Set(seen).size, 100);
  assert.equal((await table.get(key, patient))!.likes, 100);
});

scenario("a transaction's writes to a table commit together or not at all", once, async (sim) => {
  const { node, table } = await start(sim, "abc");
  const rename = (name: string) =>
    node.transaction(async (tx) => {
      await tx.table(users).put("1", { name: "ada" });
      await tx.table(users).update("1", (it) => ({ bio: it.name }));
      await tx.table(users).insert("2", { name });
      return await tx.table(users).getMany(["2", "3", "1"]);
    });
  await assert.rejects(rename("ada"), { code: "unique_violation" });
  assert.equal(await table.count(), 0);
  const seen = await rename("bob");
  assert.deepEqual(seen, [{ name: "bob", likes: 0 }, undefined, {
    name: "ada",
    likes: 0,
    bio: "ada",
  }]);
  assert.deepEqual(await table.getMany(["2", "3", "1"]), seen);

  const forgetful = node.transaction(async (tx) => {
    await tx.table(users).delete("1");
    void tx.table(users).insert("2", { name: "eve" });
  });
  await assert.rejects(forgetful, { code: "transaction_aborted" });
  assert.equal(await table.count(), 2);
});

scenario("a transaction's concurrent updates of one record lose none", once, async (sim) => {
  const { node, table } = await start(sim, "a");
  await table.insert("1", { name: "ada" });
  const results = await node.transaction((tx) => {
    const like = () => tx.table(users).update("1", (it) => ({ likes: it.likes + 1 }));
    const set = () => tx.table(users).update("1", { likes: 10 });
    return Promise.all([like(), like(), set(), like(), tx.table(users).get("1")]);
  });
  assert.deepEqual(results.map((it) => it!.likes), [1, 2, 10, 11, 11]);
});

scenario("the idempotency key of an update belongs to one record", once, async (sim) => {
  const { table } = await start(sim, "a");
  for (const name of ["ada", "bob"]) await table.insert(name, { name });
  const options = { idempotencyKey: "request" };
  for (const name of ["ada", "bob", "ada"]) {
    const liked = await table.update(name, (it) => ({ likes: it.likes + 1 }), options);
    assert.deepEqual(liked, { name, likes: 1 });
  }
});

scenario("getMany takes one request, and outlasts a crash", once, async (sim) => {
  const { cluster, table } = await start(sim, "abc");
  const keys = Array.from({ length: 300 }, (_, at) => `${at}`);
  const expected = keys.map((name, at) => at % 3 === 0 ? undefined : { name, likes: 0 });
  for (const it of expected) if (it) await table.insert(it.name, it);
  {
    using requests = recordRequests();
    assert.deepEqual(await table.getMany([...keys, "1"]), [...expected, expected[1]]);
    assert.equal(requests.routes.length, 1);
  }
  assert.deepEqual(await table.getMany([]), []);
  await assert.rejects(table.getMany("12"), /a list of keys/);
  using requests = recordRequests();
  const reading = table.getMany(keys, patient);
  cluster.nodes.get("b")!.crash();
  assert.deepEqual(await reading, expected);
  assert.ok(requests.routes.length < 20, `${requests.routes.length} requests`);
});

scenario("getMany outlasts a reload of its node", once, async (sim) => {
  const { node, table } = await start(sim, "abc");
  const keys = [..."stuvwxyz"];
  for (const name of keys) await table.insert(name, { name });
  let isReloading = true;
  const reload = node.reconfigure({ plugins: { services: { maxConcurrentCalls: 16 } } });
  void reload.finally(() => isReloading = false);
  while (isReloading) {
    assert.deepEqual((await table.getMany(keys, patient)).map((it) => it!.name), keys);
  }
  await reload;
});

scenario("getMany returns more than one answer can hold", once, async (sim) => {
  const { table } = await start(sim, "a");
  const keys = Array.from({ length: 24 }, (_, at) => `${at}`);
  for (const name of keys) await table.insert(name, { name, bio: name.repeat(400_000) });
  const found = await table.getMany(keys);
  assert.deepEqual(found.map((it) => it!.bio!.length), keys.map((it) => 400_000 * it.length));
});

scenario("middleware and authorize see each key of getMany", once, async (sim) => {
  const authorize = ({ key }) => key !== "private";
  const { node, table } = await start(sim, "a", (it) => it.host(users, {}, { authorize }));
  for (const name of ["1", "2", "private"]) await table.insert(name, { name, bio: "secret" });
  const metadata = { client: "guest" };
  assert.equal((await table.getMany(["1", "2"], { metadata })).length, 2);
  await assert.rejects(table.getMany(["1", "private"], { metadata }), {
    code: "permission_denied",
  });

  const seen: string[] = [];
  node.use(async (call, next) => {
    seen.push(`${call.side} ${call.method} ${call.key}`);
    if (call.side === "server" && call.key === "private") throw new Error("not for you");
    return call.side === "server" ? { ...await next(), bio: "hidden" } : await next();
  });
  using requests = recordRequests();
  assert.deepEqual((await table.getMany(["1", "2"])).map((it) => it!.bio), ["hidden", "hidden"]);
  assert.deepEqual(seen, ["client get 1", "client get 2", "server get 1", "server get 2"]);
  assert.equal(requests.routes.length, 1);
  await assert.rejects(table.getMany(["1", "private"]), { code: "internal" });
});

scenario("a gateway's request reaches no table without authorize", once, async (sim) => {
  const { table } = await start(sim, "a");
  const refused = { code: "unavailable", message: /`authorize` function/ };
  await assert.rejects(table.get("1", { metadata: { client: "guest" } }), refused);
});

scenario("a table's own methods see whether their record exists", once, async (sim) => {
  const methods = {
    like: { input: z.void(), output: z.int() },
    touch: { input: z.string(), output: z.boolean() },
    remind: { input: z.void(), output: z.void() },
  };
  const liked = defineTable("user", { state, methods });
  const handlers = {
    like: (_, { state }) => ++state.likes,
    touch(name, context) {
      if (!context.exists) context.state = { name };
      return context.exists;
    },
    remind: (_, context) => context.setTimer("end", { method: "delete", after: "1m" }),
  };
  const { node, table } = await start(sim, "a", (it) => it.host(liked, handlers));
  const { like, touch, remind } = node.session(liked, "1");
  await assert.rejects(like(), { code: "not_found", message: /has no record "1"/ });
  await assert.rejects(remind(), { code: "not_found" });
  assert.deepEqual([await touch("ada"), await touch("bob"), await like()], [false, true, 1]);
  await remind();
  await table.update("1", { bio: "reminded" });
  await sim.run(61_000);
  assert.equal(await table.get("1"), undefined);

  assert.throws(() => node.host(defineTable("other", { state, methods })), /"like" is missing/);
  assert.throws(
    () => defineTable("other", { state, methods: { get: methods.like } }),
    /of every table/,
  );
  assert.throws(() => defineTable("other", {}), /state is not a schema/);
});

scenario("the handlers of any session type see whether it exists", once, async (sim) => {
  const counter = defineSession("counter", {
    version: 1,
    state: z.int(),
    methods: { add: { input: z.int(), output: z.boolean() } },
  });
  const add = (amount, context) => (context.state += amount, context.exists);
  const cluster = await ProgramCluster.start(
    sim,
    "a",
    (it) => it.host(counter, { create: () => 0, add }),
  );
  const { value: node } = cluster.nodes.get("a")!;
  const session = node.session(counter, "k");
  assert.deepEqual([await session.add(1), await session.add(1)], [false, true]);
  assert.throws(() => node.table(counter), /is not a table/);
});

for (const durability of ["disk", "memory"]) {
  scenario(`a function updates and removes fields, in ${durability}`, once, async (sim) => {
    const type = defineTable("user", {
      state: state.extend({ tag: z.string().nullish() }),
      durability,
    });
    const { node } = await start(sim, "a", (it) => it.host(type));
    const table = node.table(type);
    await table.insert("1", { name: "ada", bio: "counts", tag: "new" });
    const like = (options?) => table.update("1", (it) => ({ likes: it.likes + 1 }), options);
    await Promise.all(Array.from({ length: 30 }, () => like()));
    for (const _ of [1, 2]) assert.equal((await like({ idempotencyKey: "once" })).likes, 31);

    const without = (...names: string[]) => (record) => {
      for (const name of names) delete record[name];
      return record;
    };
    assert.deepEqual(await table.update("1", without("bio", "tag")), { name: "ada", likes: 31 });
    await assert.rejects(table.update("1", without("name")), {
      code: "invalid_argument",
      message: /name/,
    });
  });
}

scenario("expireFrom decides what extends a record's life", once, async (sim) => {
  const { node } = await start(sim, "a");
  const livesOf = { creation: [false, false], lastChange: [true, false], lastCall: [true, true] };
  for (const [expireFrom, expected] of Object.entries(livesOf)) {
    const type = defineTable(expireFrom.toLowerCase(), {
      state,
      shards: 1,
      expireAfter: "10s",
      expireFrom,
    });
    await node.host(type).whenReady();
    const table = node.table(type);
    await table.insert("1", { name: "token" });
    await sim.run(6000);
    await table.update("1", { likes: 1 });
    const lives: boolean[] = [];
    for (const waitMs of [4100, 6000]) {
      await sim.run(waitMs);
      lives.push(await table.get("1") !== undefined);
    }
    assert.deepEqual(lives, expected, expireFrom);
    await sim.run(2000);
    assert.equal(await table.count(), Number(expected[1]));
  }
  assert.throws(() => defineTable("user", { state, expireFrom: "creation" }), /needs expireAfter/);
});

scenario("a record whose life has ended is absent before it is deleted", once, async (sim) => {
  const type = defineTable("token", {
    state,
    shards: 1,
    expireAfter: "2s",
    expireFrom: "creation",
  });
  const { node } = await start(sim, "a", (it) => it.host(type));
  for (const method of ["insert", "put"]) {
    await node.table(type).insert(method, { name: "token" });
    // The transaction's lock holds up the deletion.
    await node.transaction(async (tx) => {
      await tx.table(type).get(method);
      await sim.run(2100);
      assert.equal(await tx.table(type).get(method), undefined);
      await tx.table(type)[method](method, { name: "token" });
    });
    await sim.run(1000);
    assert.equal((await node.table(type).get(method))?.name, "token");
  }
});

scenario("a timer whose update changes nothing fires once", once, async (sim) => {
  const flags = defineTable("flag", {
    state: z.object({ isOn: z.boolean() }),
    methods: { plan: { input: z.void(), output: z.void() } },
  });
  const { node } = await start(sim, "a", (it) =>
    it.host(flags, {
      plan: (_, { setTimer }) =>
        setTimer("off", { method: "update", input: { isOn: false }, after: "1s" }),
    }));
  const table = node.table(flags);
  await table.put("k", { isOn: false });
  await node.session(flags, "k").plan();
  await sim.run(5000);
  await table.update("k", { isOn: true });
  await sim.run(5000);
  assert.deepEqual(await table.get("k"), { isOn: true });
});
