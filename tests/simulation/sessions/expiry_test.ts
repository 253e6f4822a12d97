// Expiry under wrong clocks, with pending timers, and while a deploy changes the rule.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineTable, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import type { Simulation } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { ProgramCluster } from "./program.ts";

const monthMs = 30 * 86_400_000;
const keys = Array.from({ length: 24 }, (_, at) => `k${at}`);

interface Rule {
  readonly expireAfter?: string;
  readonly expireFrom?: "lastChange" | "creation";
}

function loginsWith(rule: Rule) {
  return defineTable("login", {
    state: z.object({ user: z.string() }),
    indexes: { byUser: { on: ["user"] } },
    shards: 6,
    ...rule,
  });
}

const logins = loginsWith({});
const hosting = (rule: Rule) => (node: Node) => node.host(loginsWith(rule));

async function insertAll(node: Node, prefix = ""): Promise<void> {
  for (const key of keys) await node.table(logins).insert(prefix + key, { user: "ada" });
}

/** Counts through the index, which extends no life. */
function countOn(node: Node): Promise<number> {
  return node.table(logins).index("byUser", { user: "ada" }).count();
}

function holdsWith(rule: Rule) {
  const definition = defineSession("hold", {
    version: 1,
    shards: 6,
    state: z.object({ isHeld: z.boolean() }),
    methods: {
      take: { input: z.any(), output: z.void() },
      release: { input: z.void(), output: z.void() },
      isHeld: { input: z.void(), output: z.boolean(), readOnly: true },
    },
    ...rule,
  });
  const released: string[] = [];
  const program = (node: Node) =>
    node.host(definition, {
      create: () => ({ isHeld: false }),
      take(timer, { state, setTimer }) {
        state.isHeld = true;
        setTimer("release", { method: "release", ...timer });
      },
      release: (_, { key }) => void released.push(key),
      isHeld: (_, { state }) => state.isHeld,
    });
  return { definition, released, program };
}

for (const names of ["abc", "ab"]) {
  for (const stepMs of [monthMs, -monthMs]) {
    const which = `${stepMs > 0 ? "fast" : "slow"} clock of ${names.length}`;
    extendedScenario(`one ${which} neither shortens nor extends a life`, once, async (sim) => {
      const rule = { expireAfter: "10m", expireFrom: "creation" } as const;
      const cluster = await ProgramCluster.start(sim, names, hosting(rule));
      const a = cluster.node("a");
      await insertAll(a);
      sim.clock("b").step(stepMs);
      await insertAll(a, "early ");
      await sim.run(120_000);
      await insertAll(a, "late ");
      for (const key of keys) assert.ok(await cluster.node("b").table(logins).get(key));
      sim.clock("b").step(-stepMs);
      await sim.run(120_000);
      assert.equal(await countOn(a), 3 * keys.length);
      await sim.run(500_000);
      assert.equal(await countOn(a), 0);
    });
  }
}

extendedScenario(
  "a host that restarts with a wrong clock fires no timer early",
  once,
  async (sim) => {
    const { definition, released, program } = holdsWith({ expireAfter: "1h" });
    const cluster = await ProgramCluster.start(sim, "abc", program);
    for (const key of keys) await cluster.node("a").session(definition, key).take({ after: "5m" });
    await cluster.nodes.get("c")!.stop();
    sim.clock("c").step(2 * 3_600_000);
    await cluster.start("c", program);
    await sim.run(120_000);
    assert.ok(cluster.owners("hold").includes("c"));
    assert.deepEqual(released, []);
    await sim.run(200_000);
    assert.deepEqual(released.toSorted(), keys.toSorted());
  },
);

scenario("a timer keeps its session until it has run, unless it repeats", once, async (sim) => {
  const { definition, released, program } = holdsWith({ expireAfter: "1m" });
  const a = (await ProgramCluster.start(sim, "a", program)).node("a");
  await a.session(definition, "once").take({ after: "3m" });
  await a.session(definition, "repeating").take({ every: "25s" });
  await sim.run(190_000);
  assert.deepEqual(released, ["repeating", "repeating", "once"]);
  assert.equal(await a.session(definition, "repeating").isHeld(), false);
  await sim.run(70_000);
  assert.equal(await a.session(definition, "once").isHeld(), false);
});

scenario("a timer after the end of a fixed life is refused", once, async (sim) => {
  const { definition, released, program } = holdsWith({
    expireAfter: "1m",
    expireFrom: "creation",
  });
  const hold = (await ProgramCluster.start(sim, "a", program)).node("a").session(definition, "k");
  const refusal = { code: "invalid_argument", message: /"release" would be due after the fixed/ };
  await assert.rejects(hold.take({ after: "3m" }), refusal);
  await hold.take({ after: "40s" });
  await sim.run(30_000);
  await assert.rejects(hold.take({ after: "40s" }), refusal);
  await sim.run(40_000);
  assert.deepEqual(released, ["k"]);
  assert.equal(await hold.isHeld(), false);
});

const changes: readonly (readonly [name: string, before: Rule, after: Rule])[] = [
  ["a new rule", {}, { expireAfter: "2m" }],
  ["a new fixed life", {}, { expireAfter: "2m", expireFrom: "creation" }],
  ["a shorter rule", { expireAfter: "7d" }, { expireAfter: "2m" }],
  ["another expireFrom", { expireAfter: "7d" }, { expireAfter: "2m", expireFrom: "creation" }],
  [
    "a shorter fixed life",
    { expireAfter: "7d", expireFrom: "creation" },
    { expireAfter: "2m", expireFrom: "creation" },
  ],
];

for (const [name, before, after] of changes) {
  extendedScenario(
    `${name} deletes nothing on a canary, and then reaches old records`,
    once,
    async (
      sim,
    ) => {
      const cluster = await ProgramCluster.start(sim, "abc", hosting(before));
      await cluster.spread("login");
      await insertAll(cluster.node("a"));
      await cluster.deploy("c", hosting(after));
      await sim.until(() => cluster.owners("login").includes("c"));
      await insertAll(cluster.node("a"), "new ");
      await sim.run(300_000);
      assert.equal(await countOn(cluster.node("a")), 2 * keys.length);
      for (const key of keys) assert.ok(await cluster.node("c").table(logins).get(`new ${key}`));

      await cluster.deploy("b", hosting(after));
      await cluster.deploy("a", hosting(after));
      await sim.run(60_000);
      assert.equal(await countOn(cluster.node("a")), 2 * keys.length);
      await sim.run(100_000);
      assert.equal(await countOn(cluster.node("a")), 0);
    },
  );
}

extendedScenario(
  "a shorter rule waits for a host that is down, and may be taken back",
  once,
  async (
    sim,
  ) => {
    const lasting = hosting({ expireAfter: "7d" });
    const brief = hosting({ expireAfter: "1m" });
    const cluster = await ProgramCluster.start(sim, "abc", lasting, "bc");
    await insertAll(cluster.node("a"));
    await cluster.deploy("c", brief);
    await sim.run(20_000);
    await cluster.nodes.get("b")!.stop();
    await sim.run(200_000);
    await cluster.start("b", lasting);
    await cluster.deploy("c", lasting);
    await sim.run(200_000);
    assert.equal(await countOn(cluster.node("a")), keys.length);
  },
);

/** Only "c" lacks the rule, and it is down. */
async function withOldHostDown(sim: Simulation, before: Rule, how: "stop" | "crash") {
  const cluster = await ProgramCluster.start(sim, "abc", hosting(before));
  await insertAll(cluster.node("a"));
  for (const name of "ab") await cluster.deploy(name, hosting({ expireAfter: "10s" }));
  await sim.run(20_000);
  await cluster.nodes.get("c")![how]();
  await sim.run(120_000);
  assert.equal(await countOn(cluster.node("a")), keys.length);
  assert.match(cluster.node("a").health().reasons.join(), /expiry of "login" waits for "c"/);
  return cluster;
}

for (const [name, before] of [["new", {}], ["shorter", { expireAfter: "7d" }]] as const) {
  for (const how of ["stop", "crash"] as const) {
    extendedScenario(
      `a ${name} rule waits for a host without copies after its ${how}`,
      once,
      async (
        sim,
      ) => {
        const cluster = await withOldHostDown(sim, before, how);
        await cluster.start("c", hosting(before));
        await sim.run(60_000);
        assert.equal(await countOn(cluster.node("a")), keys.length);
        assert.doesNotMatch(cluster.node("a").health().reasons.join(), /expiry/);

        await cluster.deploy("c", hosting({ expireAfter: "10s" }));
        await sim.run(40_000);
        assert.equal(await countOn(cluster.node("a")), 0);
      },
    );
  }
}

extendedScenario(
  "a new rule waits for a host whose program is slow to start",
  once,
  async (sim) => {
    const cluster = await withOldHostDown(sim, {}, "stop");
    cluster.programs.set("c", undefined);
    await cluster.nodes.get("c")!.start();
    await sim.run(30_000);
    hosting({})(cluster.node("c"));
    await sim.run(120_000);
    assert.equal(await countOn(cluster.node("a")), keys.length);
  },
);

extendedScenario(
  "a new rule stops waiting for a host that no longer has the type",
  once,
  async (sim) => {
    const cluster = await withOldHostDown(sim, {}, "stop");
    cluster.programs.set("c", undefined);
    await cluster.nodes.get("c")!.start();
    await sim.run(120_000);
    assert.equal(await countOn(cluster.node("a")), 0);
    assert.doesNotMatch(cluster.node("a").health().reasons.join(), /expiry/);
  },
);

scenario("a shorter rule extends no life that was about to end", once, async (sim) => {
  const from = { expireFrom: "creation" } as const;
  const cluster = await ProgramCluster.start(sim, "a", hosting({ expireAfter: "10m", ...from }));
  await insertAll(cluster.node("a"));
  await sim.run(540_000);
  await cluster.deploy("a", hosting({ expireAfter: "5m", ...from }));
  assert.equal(await countOn(cluster.node("a")), keys.length);
  await sim.run(65_000);
  assert.equal(await countOn(cluster.node("a")), 0);
});

scenario("a call right after a long outage revives no expired session", once, async (sim) => {
  const program = hosting({ expireAfter: "1m" });
  const cluster = await ProgramCluster.start(sim, "a", program);
  await insertAll(cluster.node("a"));
  await cluster.nodes.get("a")!.stop();
  await sim.run(120_000);
  await cluster.nodes.get("a")!.start();
  const table = cluster.node("a").table(logins);
  const found = await Promise.all(keys.map(async (key, at) => {
    if (at % 2 === 0) return await table.get(key);
    return await table.update(key, { user: "bob" }).catch(() => undefined);
  }));
  assert.deepEqual(found.filter(Boolean), []);
});

scenario("restored records from before the rule expire too", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", hosting({}));
  await insertAll(cluster.node("a"));
  const file = await Array.fromAsync(cluster.node("a").get(backups).take());
  await cluster.deploy("a", hosting({ expireAfter: "1m" }));
  const a = cluster.node("a");
  await sim.run(100_000);
  await a.get(backups).restore(() => file, { overwrite: true });
  await sim.run(50_000);
  assert.equal(await countOn(a), keys.length);
  await sim.run(30_000);
  assert.equal(await countOn(a), 0);
});

scenario("no query or listing returns what has expired in an outage", once, async (sim) => {
  const program = hosting({ expireAfter: "15m", expireFrom: "creation" });
  const cluster = await ProgramCluster.start(sim, "a", program);
  const records = Array.from(
    { length: 2000 },
    (_, at) => ({ key: `k${at}`, state: { user: "ada" } }),
  );
  await cluster.node("a").table(logins).importMany(records);
  await sim.run(10 * 60_000);
  await cluster.node("a").table(logins).insert("live", { user: "ada" });
  await sim.stop("a");
  await sim.run(10 * 60_000);
  await sim.restart("a");

  const table = cluster.node("a").table(logins);
  const [first, listed] = await Promise.all([
    table.index("byUser", { user: "ada" }).first(),
    Array.fromAsync(table.list()),
  ]);
  assert.deepEqual([first.key, ...listed.map((it) => it.key)], ["live", "live"]);
});

scenario("a watch does not keep a record from expiring", once, async (sim) => {
  const holds = loginsWith({ expireAfter: "1m" });
  const program = (node: Node) => node.host(holds, {}, { authorize: () => true });
  const node = (await ProgramCluster.start(sim, "a", program)).node("a");
  await node.table(holds).put("seat", { user: "ada" });
  const page = asClient(node, { name: "jwt:bob" }).session(holds, "seat").watch()
    [Symbol.asyncIterator]();
  await page.next();
  const deletion = page.next();
  for (let second = 0; second < 80; second += 10) {
    for await (const _ of node.table(holds).watch("seat")) break;
    await sim.run(10_000);
  }
  assert.equal(await countOn(node), 0);
  assert.equal((await deletion).value, null);
  await page.return();
});
