// Callers and readers that a resharding meets.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { alone, Copy, note } from "../sessions/history_fixture.ts";
import { account, accountWith, keysOf, World } from "./fixture.ts";

extendedScenario("order of pipelined calls", once, async (sim) => {
  const world = await World.start(sim, "abc");
  await world.session("k").add(0);
  const calls = [];
  let isOver = false;
  const done = world.reshard({ shards: 5 }).finally(() => isOver = true);
  while (!isOver) {
    calls.push(world.session("k", world.cluster.node("b")).add(1, patient));
    await sim.run(3);
  }
  await done;
  const results = await Promise.all(calls);
  assert.equal(results.join(), results.map((_, at) => at + 1).join());
});

scenario("a consumer and timers after a cancel", once, async (sim) => {
  const node = await alone(sim);
  const copy = new Copy();
  copy.follow(node);
  await sim.run(2000);
  for (const key of "abcd") await node.session(note, key).later(1);
  await sim.run(960);
  const stop = new AbortController();
  await assert.rejects(
    node.get(sessions).reshard("note", {
      shards: 5,
      dropHistory: true,
      signal: stop.signal,
      onProgress: (it) => it.phase === "switching" && stop.abort(),
    }),
  );
  await sim.run(8000);
  assert.deepEqual([copy.values, copy.listings], [{ a: 1, b: 1, c: 1, d: 1 }, 1]);
});

scenario("a live query follows the drop of a resharded type", once, async (sim) => {
  const world = await World.start(sim, "ab", account, "a");
  const b = world.cluster.node("b");
  await world.addToEach(keysOf(8), 1);
  await world.reshard({ shards: 5 });
  assert.equal(await b.sessions(account).count(), 8);
  let listed = [];
  void (async () => {
    const query = b.sessions(account).index("byKind", { kind: "plain" });
    for await (const page of query.watch({ limit: 100, timeout: "5m" })) listed = page;
  })().catch(() => {});
  await sim.run(500);
  await world.cluster.hosted.get("a")[Symbol.asyncDispose]();
  await world.node.get(replicationLog).drop("account");
  await world.program(account)(world.node).whenReady();
  await sim.run(5000);
  await world.session("k", b).add(1);
  assert.equal(await b.sessions(account).count(), 1, "count");
  await sim.run(8000);
  assert.equal(listed.length, 1, "live query");
});

scenario("partition reads after --unpartitioned", once, async (sim) => {
  const type = accountWith({ partitioned: true });
  const world = await World.start(sim, "a", type);
  const keys = keysOf(20);
  for (const key of keys) await world.session(key).claim(key);
  const partition = world.node.sessions(type).partition("org1");
  let listed = [];
  const query = partition.index("byKind", { kind: "plain" });
  void (async () => {
    for await (const page of query.watch({ limit: 100 })) listed = page;
  })().catch(() => {});
  await world.reshard({ partitioned: false, shards: 7 });
  for (let at = 0; at < 6; at++) await world.session(`org1/x${at}`).add(1);
  await sim.run(2000);
  assert.equal(listed.length, 10);
  assert.equal((await query.page({ offset: 3, limit: 100 })).items.length, 7);
  for (const key of keys.filter((it) => it.startsWith("org1/"))) {
    assert.equal((await partition.index("byEmail", { email: key }).first())?.key, key);
  }
});

const doc = defineSession("doc", {
  version: 1,
  shards: 4,
  state: z.object({ n: z.int() }),
  methods: {
    edit: { input: z.int(), output: z.string() },
    tally: { input: z.void(), output: z.void() },
  },
});
const hostDoc = (node) =>
  node.host(doc, {
    create: () => ({ n: 0 }),
    edit: (size, { state }) => (state.n++, "x".repeat(size)),
    async tally(_, { state }) {
      await new Promise((resolve) => setTimeout(resolve, 500));
      state.n = await node.sessions(doc).count();
    },
  });

scenario("too many stored results are refused before the type closes", once, async (sim) => {
  const node = (await ProgramCluster.start(sim, "a", hostDoc)).node("a");
  await Promise.all(keysOf(200).map((it) => node.session(doc, it).edit(30_000, patient)));
  const reshard = (dryRun) => node.get(sessions).reshard("doc", { shards: 8, dryRun });
  await assert.rejects(reshard(true), { code: "overloaded" });
  await sim.run(75_000);
  assert.equal((await reshard(false)).phase, "done");
});

scenario("a running handler queries its own type", once, async (sim) => {
  const node = (await ProgramCluster.start(sim, "a", hostDoc)).node("a");
  await node.session(doc, "y").edit(1);
  const call = node.session(doc, "x").tally().then(() => "ok", (it) => it.message);
  const outcome = await node.get(sessions).reshard("doc", { shards: 8 })
    .then((it) => it.phase, (it) => it.message);
  assert.deepEqual([outcome, await call], ["done", "ok"]);
});
