// A host answers reads from its own copies. The caller cannot tell, except by the speed.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable } from "../../../mod.ts";
import { services } from "../../../plugin.ts";
import { LocalReads } from "../../../plugins/data/replication_log/reads/local_reads.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const users = defineTable("user", {
  state: z.object({ team: z.string(), tags: z.array(z.string()), photo: z.instanceof(Uint8Array) }),
  indexes: { byTeam: { on: ["team"] } },
});
const keys = [..."stuvwxyz"];
const user = (team = "red") => ({ team, tags: ["new"], photo: Uint8Array.of(1, 2) });

async function start(sim, program = (it) => it.host(users), names = "abc", plugins = {}) {
  const cluster = await ProgramCluster.start(sim, names, program, "abc", plugins);
  const node = cluster.node("a");
  const table = node.table(users);
  for (const key of keys) await table.insert(key, user());
  return { cluster, node, table };
}

/** Reads in every way that a copy can answer, and returns the team of each record each time. */
async function readAll(table) {
  const red = table.index("byTeam", { team: "red" });
  const found = [
    ...await Promise.all(keys.map((it) => table.get(it))),
    ...await table.getMany(keys),
    ...(await red.page()).items.map((it) => it.state),
    ...(await Array.fromAsync(table.list())).map((it) => it.state),
  ];
  assert.deepEqual([await red.count(), await table.count()], [keys.length, keys.length]);
  assert.equal(found.length, 4 * keys.length);
  return found;
}

function countQuestions() {
  const { handleQuestion } = LocalReads.prototype;
  const questions = {
    count: 0,
    [Symbol.dispose]: () => void (LocalReads.prototype.handleQuestion = handleQuestion),
  };
  LocalReads.prototype.handleQuestion = function (...args) {
    questions.count++;
    handleQuestion.apply(this, args);
  };
  return questions;
}

scenario("under a lease, a host reads without the others", once, async (sim) => {
  const { table } = await start(sim);
  await readAll(table);
  await sim.run(500);
  using _cut = sim.partition(["a"], ["b", "c"]);
  const sinceMs = sim.now;
  await readAll(table);
  assert.ok(sim.now - sinceMs < 50, `${sim.now - sinceMs} ms`);
  await sim.run(200);
  await assert.rejects(table.get("s", { timeout: "3s" }));
  await assert.rejects(table.index("byTeam", { team: "red" }).page({ timeout: "3s" }));
});

for (const readLeases of [true, false]) {
  scenario(`each node reads its last write, with readLeases: ${readLeases}`, once, async (sim) => {
    const plugins = { "replication-log": { readLeases } };
    const { cluster } = await start(sim, undefined, "abcd", plugins);
    const tables = [..."abcd"].map((it) => cluster.node(it).table(users));
    for (let round = 0; round < 16; round++) {
      const team = `team ${round}`;
      const key = keys[round % keys.length];
      await tables[round % 4].update(key, { team });
      await Promise.all(tables.flatMap((it) => [
        it.get(key).then((found) => assert.equal(found!.team, team)),
        it.index("byTeam", { team }).count().then((count) => assert.equal(count, 1)),
      ]));
    }
  });
}

scenario("leases cost one question for each other host, and none when idle", once, async (sim) => {
  const { table } = await start(sim);
  await readAll(table);
  await sim.run(3000);
  using questions = countQuestions();
  await sim.run(10_000);
  assert.equal(questions.count, 0);
  // This loop also shows that local reads let time pass.
  for (const endMs = sim.now + 1000; sim.now < endMs;) await table.get(sim.random.pick(keys));
  assert.ok(questions.count >= 18 && questions.count <= 26, `${questions.count} questions`);
});

scenario("a change to a value that was read reaches no other read", once, async (sim) => {
  const { table } = await start(sim);
  for (let round = 0; round < 3; round++) {
    for (const found of await readAll(table)) {
      assert.deepEqual(found, user());
      found.tags.push("changed");
      found.photo.fill(0);
    }
  }
});

scenario("local gets are counted, and pass through middleware", once, async (sim) => {
  const { node, table } = await start(sim);
  await readAll(table);
  const served = () => node.get(services).statistics().find((it) => it.method === "get")!.calls;
  const before = served();
  for (const key of keys) await table.get(key);
  assert.equal(served() - before, keys.length);

  const seen: string[] = [];
  node.use((call, next) => (seen.push(call.side), next()));
  for (const key of keys) await table.get(key);
  assert.deepEqual(seen, keys.flatMap(() => ["client", "server"]));
});

scenario("local gets obey authorize and allow", once, async (sim) => {
  const options = { authorize: ({ key }) => key === "s", allow: [{ nodes: ["a"] }] };
  const { cluster, table } = await start(sim, (it) => it.host(users, {}, options));
  await cluster.spread("user");
  await readAll(table);
  const metadata = { client: "guest" };
  assert.ok(await table.get("s", { metadata }));
  const denied = { code: "permission_denied" };
  for (const key of keys.slice(1)) await assert.rejects(table.get(key, { metadata }), denied);
  const outsider = cluster.node("b").table(users);
  // A node may call itself. This also gets it a lease.
  await outsider.get(cluster.keyOn("user", "b"));
  const key = cluster.keyOn("user", "c");
  await assert.rejects(outsider.get(key), denied);
  await assert.rejects(outsider.getMany([key, key]), denied);
});

scenario("a transaction is whole for the reads of every copy", once, async (sim) => {
  const { cluster, node } = await start(sim);
  for (let round = 0; round < 5; round++) {
    const team = `team ${round}`;
    await node.transaction(async (tx) => {
      for (const key of keys) await tx.table(users).update(key, { team });
    });
    await Promise.all([..."abc"].map(async (name) => {
      const table = cluster.node(name).table(users);
      const [count, ...found] = await Promise.all([
        table.index("byTeam", { team }).count(),
        ...keys.map((it) => table.get(it)),
      ]);
      assert.equal(count, keys.length);
      assert.deepEqual(found.map((it) => it!.team), keys.map(() => team));
    }));
  }
});

scenario("a read-only method runs on a backup only if it says so", once, async (sim) => {
  const where = { input: z.void(), output: z.string(), readOnly: true };
  const parts = {
    version: 1,
    state: z.int(),
    methods: { where, anywhere: { ...where, anyCopy: true } },
  };
  const type = defineSession("place", parts);
  const cluster = await ProgramCluster.start(
    sim,
    "abc",
    (node) => node.host(type, { create: () => 0, where: () => node.id, anywhere: () => node.id }),
  );
  const session = cluster.node("a").session(type, cluster.keyOn("place", "b"));
  assert.deepEqual([await session.where(), await session.anywhere()], ["b", "a"]);
  const methods = { change: { input: z.void(), output: z.void(), anyCopy: true } };
  assert.throws(() => defineSession("place", { ...parts, methods }), /needs readOnly: true/);
});

extendedScenario(
  "the reads of a dead host delay writes by no more than a lease",
  once,
  async (sim) => {
    const { cluster, table } = await start(sim);
    await cluster.spread("user");
    const timeOfFailover = async (isReading: boolean) => {
      const key = cluster.keyOn("user", "b");
      await table.put(key, user("blue"));
      if (isReading) await cluster.node("b").table(users).get(key);
      await sim.run(isReading ? 300 : 3000);
      const sinceMs = sim.now;
      cluster.nodes.get("b")!.crash({ connections: "reset" });
      await table.put(key, user("blue"), patient);
      const tookMs = sim.now - sinceMs;
      await cluster.start("b", (it) => it.host(users));
      await sim.until(() => cluster.owners("user").includes("b"), 200_000);
      await sim.run(20_000);
      return tookMs;
    };
    const idleMs = await timeOfFailover(false);
    const readingMs = await timeOfFailover(true);
    assert.ok(readingMs <= idleMs + 200, `${readingMs} ms against ${idleMs} ms`);
  },
);

scenario("reads of the nearest copy do not use up one host's rate", once, async (sim) => {
  const rate = { perSecond: 10, burst: 10 };
  const cluster = await ProgramCluster.start(
    sim,
    "abcd",
    (it) => it.host(users, {}, { rate }),
    "abc",
  );
  for (const far of "bc") sim.link("d", far, { delay: { kind: "constant", ms: 10 } });
  await sim.run(60_000);
  const owned = [..."abc"].map((it) => cluster.keyOn("user", it));
  for (const name of "ad") {
    const table = cluster.node(name).table(users);
    // Each owner gets half of its rate.
    for (let round = 0; round < 30; round++) {
      await Promise.all([...owned.map((it) => table.get(it)), sim.run(200)]);
    }
  }
});

scenario("a local get takes the keys that its owner takes", once, async (sim) => {
  const { cluster, table } = await start(sim, undefined, "abcd");
  await readAll(table);
  const outcomeOf = (table, key) => table.get(key).catch((error) => error.code);
  for (
    const key of ["", "x".repeat(5000), "x".repeat(100_000), "\ud800", `\ufeff${"x".repeat(5000)}`]
  ) {
    assert.equal(await outcomeOf(table, key), await outcomeOf(cluster.node("d").table(users), key));
  }
});
