// A grant to write is no grant to read or to stop, whichever way the request takes.
import assert from "node:assert/strict";
import { z } from "zod";
import { capability, definePlugin, emptyConfig, live } from "../../../core/mod.ts";
import { defineQueue, defineSession, defineTable, type Node } from "../../../mod.ts";
import { type WatchedJobs, watchedJobs } from "../../../plugins/data/shared/watched_jobs.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { bytes, start, startDevice } from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const state = z.object({ n: z.int(), secret: z.string() });
const accounts = defineTable("account", { state, shards: 1 });
const reports = defineQueue("report", { version: 1, input: z.int(), output: z.int() });
const watchers = capability<Iterable<WatchedJobs>>("test.watchers");

function startHub(sim: Simulation, grants: object): Promise<Node> {
  const policy = { allow: [{ tags: { role: "meter" }, only: true, ...grants }] };
  return start(sim, "hub", { plugins: { policy } });
}

scenario("update hides the record in a transaction, and during a deploy", once, async (sim) => {
  const hub = await startHub(sim, { call: ["account/update"] });
  const device = await startDevice(sim);
  {
    await using hosting = hub.host(accounts);
    await hosting.whenReady();
    await hub.table(accounts).put("ada", { n: 1, secret: "pin" });
    const update = device.transaction((tx) => tx.table(accounts).update("ada", { n: 2 }));
    assert.deepEqual(await update, {});
  }
  const newer = defineTable("account", { state, shards: 1, stateVersion: 2 });
  await hub.host(newer, { migrate: (old) => old }).whenReady();
  assert.deepEqual(await device.table(accounts).update("ada", { n: 3 }), {});
  assert.deepEqual(await hub.table(newer).get("ada"), { n: 3, secret: "pin" });
});

scenario("a device's watch stops its own job, but not that of the hub", once, async (sim) => {
  const hub = await startHub(sim, { host: ["survey"], call: ["report/add", "report/result"] });
  const queue = hub.queue(reports);
  const watching = definePlugin({
    name: "watching",
    needs: { jobs: live(watchedJobs) },
    provides: watchers,
    config: emptyConfig,
    setup: ({ needs }) => needs.jobs,
  });
  const device = await start(sim, "device", {
    node: { type: "rhizomorph", metadata: { role: "meter" } },
    plugins: { watching: { use: watching } },
  });
  await queue.add(1, { id: "other" });
  const [jobs] = device.get(watchers);
  const watcher = { type: "survey", shard: 0, tag: bytes };
  const stop = { aborts: true, needsCertainty: false };

  await jobs.add(reports, 1, { id: "own" }, { watcher });
  await jobs.add(reports, 1, { id: "own" }, { watcher, wasAdded: true, stop });
  assert.equal((await queue.get("own"))?.state, "cancelled");

  for (const watch of [{ watcher }, { watcher, stop }]) {
    await assert.rejects(jobs.add(reports, 1, { id: "other" }, watch), /"report\/cancel:other"/);
  }
  const ofHub = { watcher: { ...watcher, type: "payroll" } };
  await assert.rejects(jobs.add(reports, 1, { id: "new" }, ofHub), /"host": \["payroll"\]/);
  assert.equal((await queue.get("other"))?.state, "waiting");
});

scenario("a device's jobs do not bring their queue's settings along", once, async (sim) => {
  const hub = await startHub(sim, { host: ["survey"], call: ["report/add"] });
  const device = await startDevice(sim);
  const input = z.int();
  const tiny = defineQueue("report", { version: 7, input, maxWaiting: 1, deduplicateFor: 1 });
  const survey = defineSession("survey", {
    version: 1,
    shards: 1,
    state: z.object({}),
    methods: { report: { input, output: z.void() } },
  });
  await device.host(survey, {
    create: () => ({}),
    report: (n, { queue }) => void queue(tiny).add(n),
  }).whenReady();
  const routes = [
    () => device.queue(tiny).add(1),
    () => device.transaction((tx) => tx.queue(tiny).add(1)),
    () => device.session(survey, "a").report(1),
  ];
  let waiting = 0;
  for (const add of [...routes, ...routes]) {
    await add();
    await sim.run(5000);
    assert.equal((await hub.queue(reports).status()).counts.waiting, ++waiting, `${add}`);
  }
});
