// Updates, imports and deletions of many sessions.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "./fixture.ts";
import { ProgramCluster, sleep } from "./program.ts";

const parts = {
  version: 1,
  shards: 3,
  history: "1h",
  state: z.object({ team: z.string(), n: z.int(), email: z.string().toLowerCase().optional() }),
  methods: {
    move: { input: z.string(), output: z.void() },
    add: { input: z.int(), output: z.void() },
  },
  indexes: { byTeam: { on: ["team"], orderBy: "n" }, byEmail: { on: ["email"], unique: true } },
};
const user = defineSession("user", parts);
const hosting = (type) => (node) =>
  node.host(type, {
    create: () => assert.fail("no handler may run"),
    migrate: (state) => state.n === 13 ? assert.fail("unlucky") : { ...state, n: -state.n },
    move: (team, { state }) => void (state.team = team),
    add: (n, { state }) => void (state.n += n),
  });
const many = (length) =>
  Array.from({ length }, (_, at) => ({ key: `acme/${at}`, state: { team: "red", n: 0 } }));
const red = { index: "byTeam", where: { team: "red" } };
const valuesOf = (users) => Array.fromAsync(users.list(), (it) => it.state.n);

extendedScenario(
  "an update changes each session once through a crash, and can be undone",
  { seeds: 3 },
  async (sim) => {
    const cluster = await ProgramCluster.start(sim, "abc", hosting(user));
    const users = cluster.node("a").sessions(user);
    await users.importMany(many(1100));
    let calls = 0;
    const { id, changed } = await users.updateMany(red, (state) => {
      state.n++;
      calls++;
      if (calls === 1000) {
        setTimeout(() => cluster.nodes.get("b").crash(), sim.random.pick([1, 2, 3, 4, 6]));
      }
    }, patient);
    assert.equal(changed, 1100);
    assert.deepEqual(new Set(await valuesOf(users)), new Set([1]));
    assert.equal((await users.undo(id)).undone, 1100);
    assert.deepEqual(new Set(await valuesOf(users)), new Set([0]));
  },
);

scenario(
  "a concurrent call's change is kept, and may take a session out of the selection",
  once,
  async (sim) => {
    const node = (await ProgramCluster.start(sim, "a", hosting(user))).node("a");
    const users = node.sessions(user);
    await users.importMany(many(3));
    await users.updateMany(red, async (state, { key }) => {
      if (key === "acme/2") {
        await node.session(user, "acme/0").add(10);
        await node.session(user, "acme/1").move("blue");
      }
      state.n++;
    });
    assert.deepEqual(await valuesOf(users), [11, 0, 1]);
    assert.equal((await users.deleteMany(red, { dryRun: true })).changed, 2);
    assert.equal((await users.deleteMany({ ...red, prefix: "acme/2" })).changed, 1);
    await assert.rejects(users.deleteMany({ prefix: undefined }), { code: "invalid_argument" });
    await assert.rejects(users.deleteMany({ prefix: "", wehre: {} }), { code: "invalid_argument" });
    const unbounded = { ...red, where: { team: "red", n: { lt: undefined } } };
    await assert.rejects(users.deleteMany(unbounded), { code: "invalid_argument" });
    assert.equal((await users.deleteMany({ prefix: "acme/" }, { eraseHistory: true })).changed, 3);
    assert.equal((await Array.fromAsync(users.history("acme/0"))).length, 1);
  },
);

scenario("the schema, unique fields and migrate refuse single sessions", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting(user));
  const users = cluster.node("a").sessions(user);
  const row = (key, n, email) => ({ key, state: { team: "red", n, email } });
  const refusedBy = (work) =>
    work.then(
      assert.fail,
      ({ details }) => details.failures.map((it) => `${it.key}: ${it.reason}`).join("\n"),
    );
  await users.importMany([row("a", 1, "Ada@x")]);
  const rows = [
    row("a", 1, "Ada@x"),
    row("a", 2),
    row("b", 1, "ADA@x"),
    row("c", "1"),
    row("", 1),
    row("d", 3),
  ];
  assert.match(
    await refusedBy(users.importMany(rows)),
    /^a: it exists.*\nb: .*email.*\nc: .*n: .*\n: the session key.*$/i,
  );
  await users.importMany([row("d", 13)], { overwrite: true });
  assert.deepEqual(await valuesOf(users), [1, 13]);
  const newer = defineSession("user", { ...parts, stateVersion: 2 });
  await cluster.deploy("a", hosting(newer));
  const migrated = cluster.node("a").sessions(newer);
  assert.match(
    await refusedBy(migrated.updateMany({ prefix: "" }, (it) => it.n *= 5)),
    /^d: .*unlucky/,
  );
  await migrated.deleteMany({ prefix: "d" });
  assert.deepEqual(await valuesOf(migrated), [-5]);
});

scenario("a misspelled field, a returned copy and a busy key are reported", once, async (sim) => {
  const handlers = { create: assert.fail, move: () => sleep(100_000), add() {} };
  const node = (await ProgramCluster.start(sim, "a", (it) => it.host(user, handlers))).node("a");
  const users = node.sessions(user);
  await users.importMany([...many(49), { key: "old", state: { team: "red", n: 0, retired: 1 } }]);
  await assert.rejects(users.updateMany(red, (it) => it.taem = "blue"), /50 failed.*"taem"/);
  await assert.rejects(users.updateMany(red, (it) => ({ ...it, n: 1 })), /50 failed.*in place/);
  await assert.rejects(users.updateMany(red, (it) => ({ n: it.n + 1 })), /50 failed.*in place/);
  node.session(user, "acme/0").move("", { timeout: "200s" }).catch(() => {});
  await sim.run(100);
  await assert.rejects(users.updateMany(red, (it) => it.n++), /changed 49 .*held by a handler/);
});

extendedScenario(
  "dry runs are checked by a canary's code, and move no shard to it",
  once,
  async (sim) => {
    const versionOf = (stateVersion) =>
      defineSession("user", {
        ...parts,
        stateVersion,
        shards: 6,
        state: parts.state.extend({ n: z.int().max(stateVersion * 10) }),
      });
    const cluster = await ProgramCluster.start(sim, "abc", hosting(versionOf(1)));
    await cluster.node("a").sessions(versionOf(1)).importMany(many(30));
    await cluster.deploy("c", hosting(versionOf(2)));
    await sim.run(60_000);
    const users = cluster.node("c").sessions(versionOf(2));
    const owners = cluster.owners("user");
    const dryRun = { dryRun: true };
    assert.equal((await users.updateMany({ prefix: "" }, (it) => it.n = 20, dryRun)).changed, 30);
    assert.deepEqual(cluster.owners("user"), owners);
    assert.equal((await users.updateMany(red, (it) => it.n = 21, dryRun)).failed, 30);
    const rows = many(30).map(({ key }) => ({
      key: `new/${key}`,
      state: { team: "", n: 20, x: 1 },
    }));
    const { changed, unknownFields } = await users.importMany(rows, dryRun);
    assert.deepEqual({ changed, unknownFields }, { changed: 30, unknownFields: { x: 30 } });
    assert.equal((await users.deleteMany(red, dryRun)).changed, 30);
    await sim.run(60_000);
    assert.deepEqual(cluster.owners("user"), owners);
  },
);

scenario(
  "an import reports unknown fields, and repeats with computed defaults",
  once,
  async (sim) => {
    const id = z.string().default(() => crypto.randomUUID());
    const state = parts.state.extend({ id, tags: z.array(z.object({ id })) });
    const type = defineSession("user", { ...parts, state });
    const users = (await ProgramCluster.start(sim, "a", hosting(type))).node("a").sessions(type);
    const rowsOf = (more) => [{ key: "k", state: { team: "", n: 0, tags: [{ old: 1 }], ...more } }];
    assert.deepEqual((await users.importMany(rowsOf(), { dryRun: true })).unknownFields, {
      old: 1,
    });
    assert.deepEqual((await users.importMany(rowsOf())).unknownFields, { old: 1 });
    assert.equal((await users.importMany(rowsOf())).unchanged, 1);
    for (const more of [{ n: 1 }, { id: "given" }, { tags: [] }]) {
      await assert.rejects(users.importMany(rowsOf(more)), /exists with another state/);
    }
  },
);
