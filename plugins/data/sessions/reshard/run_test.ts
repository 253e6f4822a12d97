import assert from "node:assert/strict";
import { MycnetError, type ReshardOptions, type ReshardReport } from "../../../../core/mod.ts";
import { FakeGroup } from "../../../../tests/doubles/coordination.ts";
import { FakeHost, fakeHost } from "../../../../tests/doubles/kernel.ts";
import { isPending } from "../../../../tests/doubles/pending.ts";
import { takeLock } from "../../../shared/coordination/locks.ts";
import { backupLock } from "../../shards/requests/requests.ts";
import type { ShardsOptions } from "../../shards/requests/type_shards.ts";
import { FakeCluster, frozen } from "./fakes.ts";
import { reshard, type ReshardDependencies } from "./run.ts";

const hang = () => new Promise<never>(() => {});
const fail = () => Promise.reject(new MycnetError("unavailable", "it is down"));

function start() {
  const host = fakeHost();
  const cluster = new FakeCluster();
  const group = new FakeGroup(fakeHost());
  const engine = group.node("self");
  const reports: ReshardReport[] = [];
  const dependencies = {
    host,
    identity: { self: { id: "self", type: "sclerotia" } },
    log: { layouts: cluster.layouts, routes: () => cluster.routes },
    engines: [engine],
    open: (_: string, options?: ShardsOptions) => Promise.resolve(cluster.open(options)),
    signal: new AbortController().signal,
  };
  const run = (options: ReshardOptions = {}, changes: object = {}): Promise<ReshardReport> => {
    const all = { ...dependencies, ...changes } as unknown as ReshardDependencies;
    const onProgress = (it: ReshardReport) => void reports.push(it);
    const running = reshard(all, "things", { shards: 3, onProgress, ...options });
    running.catch(() => {});
    return running;
  };
  const takeBackupLock = () =>
    takeLock({ host: new FakeHost(), engine: group.node("other"), owner: "other" }, backupLock, {
      wait: 0,
    });
  const phases = () => [...new Set(reports.map((it) => it.phase))];
  return { host, cluster, engine, run, phases, takeBackupLock };
}

/** Checks that a run fails, and that it has neither switched nor left its plan. */
async function assertCancelled(running: Promise<unknown>, cluster: FakeCluster, error: object) {
  await assert.rejects(running, error);
  assert.deepEqual(cluster.stored, { plan: undefined, layout: undefined });
}

Deno.test("a resharding reports each phase, its sessions and its pause", async () => {
  const { host, cluster, run, phases } = start();
  cluster.old.total = () => (host.spend(1000), 1);
  cluster.old.closeForPlan = () => host.spend(50);
  const { phase, copiedSessions, pauseMs } = await run();
  assert.deepEqual([phase, copiedSessions, pauseMs], ["done", 2, 100]);
  assert.deepEqual(phases(), [
    "checked",
    "preparing",
    "closing",
    "copying",
    "switching",
    "indexing",
    "done",
  ]);
  assert.equal(cluster.stored.layout?.shards, 3);
});

Deno.test("the new shards get every session, under the indexes of the old ones", async () => {
  const { host, cluster, run } = start();
  const indexesByShard = new Map<number, unknown>();
  const loaded: Record<string, unknown> = {};
  cluster.old.freeze = () => ({ ...frozen, inheritance: { indexes: "by name" } });
  cluster.next.inherit = async (shard, { left }) => {
    await host.barrier();
    indexesByShard.set(shard, left.indexes);
  };
  cluster.next.loadRows = (shard, { rows }) => {
    for (const [key] of rows) loaded[JSON.parse(key)] = indexesByShard.get(shard);
  };
  await run();
  assert.deepEqual(loaded, { "key 0": ["by name"], "key 1": ["by name"] });
  assert.equal(indexesByShard.size, 3);
});

Deno.test("a resharding leaves no lock, timer or listener behind", async () => {
  const { host, cluster, run, takeBackupLock } = start();
  await run();
  const { routes, planned } = cluster;
  assert.deepEqual([host.pendingTimers, routes.listeners.size, planned.listeners.size], [0, 0, 0]);
  assert.ok((await takeBackupLock()).held);
});

Deno.test("a dry run and an unchanged layout make no plan", async () => {
  const { cluster, run } = start();
  assert.equal((await run({ dryRun: true })).phase, "checked");
  assert.equal((await run({ shards: 2 })).phase, "unchanged");
  assert.deepEqual(cluster.stored, {});
});

Deno.test("bad options, a worker, another log and an unknown type are refused", async () => {
  const { run } = start();
  await assert.rejects(run({ shards: 0 }), { code: "invalid_argument" });
  const worker = { identity: { self: { type: "rhizomorph" } } };
  await assert.rejects(run({}, worker), { code: "permission_denied" });
  await assert.rejects(run({}, { log: {} }), { code: "plugin_missing" });
  const unknown = {
    open: () => Promise.reject(new MycnetError("not_found", "no such type")),
    log: { layouts: {}, routes: () => assert.fail("it watches an unknown type") },
  };
  await assert.rejects(run({}, unknown), { code: "not_found" });
});

Deno.test("a held lock is a conflict, and a store without a quorum is not", async () => {
  const { host, engine, run, takeBackupLock } = start();
  await takeBackupLock();
  const running = run();
  await host.advance(15_000);
  await assert.rejects(running, { code: "conflict", message: /held by "other"/ });
  engine.isCut = true;
  await assert.rejects(run(), { code: "no_quorum" });
});

Deno.test("a node that does not know the shards' owners yet waits for them", async () => {
  const { cluster, run } = start();
  cluster.routes.shards = undefined;
  const running = run({ dryRun: true });
  assert.ok(await isPending(running));
  cluster.routes.change({ shards: 2 });
  await running;
});

Deno.test("the plan of a stopped node is cancelled, and has ended before the checks", async () => {
  const { cluster, run, phases } = start();
  cluster.store({ plan: { generation: 6, shards: 9, partitioned: false, node: "gone", run: 1 } });
  cluster.isInformed = false;
  const running = run();
  assert.ok(await isPending(running));
  assert.deepEqual([cluster.stored.plan, phases()], [undefined, []]);
  cluster.isInformed = true;
  cluster.routes.change({ plan: undefined });
  assert.equal((await running).phase, "done");
});

Deno.test("no shard closes before the new ones have their copies", async () => {
  const { cluster, run } = start();
  let isServing = true;
  cluster.old.closeForPlan = () => isServing = false;
  cluster.planned.copies = ["a"];
  const running = run();
  assert.ok(await isPending(running));
  assert.ok(isServing);
  cluster.planned.change({ copies: ["a", "b"] });
  assert.equal((await running).phase, "done");
});

Deno.test("a new shard that stays short of copies after the load is not switched to", async () => {
  const { host, cluster, run, phases } = start();
  cluster.next.loadRows = () => cluster.planned.change({ copies: ["a"] });
  const running = run();
  await host.until(() => phases().includes("switching"));
  await host.advance(60_000);
  await assertCancelled(running, cluster, { code: "timeout", message: /after 60 s: 1 in sync/ });
});

Deno.test("a new shard that has lost its rows is not switched to", async () => {
  const { cluster, run } = start();
  cluster.next.loadRows = () => cluster.next.lineageInPlan = () => 3;
  await assertCancelled(run(), cluster, { code: "state_lost" });
});

Deno.test("an old shard that is no longer frozen prevents the switch", async () => {
  const { cluster, run } = start();
  cluster.old.lineageInPlan = fail;
  await assertCancelled(run(), cluster, /it is down/);
});

Deno.test("a history that has started since the checks is not dropped", async () => {
  const { cluster, run } = start();
  cluster.old.freeze = () => ({ ...frozen, keepsHistory: true });
  await assertCancelled(run(), cluster, { code: "conflict" });
});

Deno.test("a plan that the hosts cancel ends the requests in flight", async () => {
  const { cluster, run } = start();
  cluster.next.loadRows = hang;
  const running = run();
  assert.ok(await isPending(running));
  cluster.planned.change({ isOver: true });
  await assertCancelled(running, cluster, { code: "cancelled" });
});

Deno.test("a plan that was cancelled unnoticed is not reported as switched", async () => {
  const { cluster, run } = start();
  cluster.next.loadRows = () => cluster.store({});
  await assertCancelled(run(), cluster, { code: "cancelled" });
});

Deno.test("an abort during the last request prevents the switch", async () => {
  const { cluster, run } = start();
  const abort = new AbortController();
  const open = (_: string, options: ShardsOptions) =>
    Promise.resolve(cluster.open({ planned: options.planned }));
  cluster.old.lineageInPlan = () => abort.abort(new Error("enough"));
  await assertCancelled(run({ signal: abort.signal }, { open }), cluster, /enough/);
});

Deno.test("a switch whose answer was lost still counts", async () => {
  const { cluster, run } = start();
  const { settle } = cluster.layouts;
  cluster.layouts.settle = async (type, generation, outcome) => {
    const isSwitched = await settle(type, generation, outcome);
    return outcome === "switch" ? await fail() : isSwitched;
  };
  assert.equal((await run()).phase, "done");
});

Deno.test("the pause lasts until this node knows the new shards, and they answer", async () => {
  const { host, cluster, run } = start();
  cluster.isInformed = false;
  cluster.next.isRebuilt = () => host.sleep(Math.max(0, 500 - host.now())).then(() => true);
  const running = run();
  await host.until(() => cluster.stored.layout !== undefined);
  await host.advance(200);
  cluster.routes.change(cluster.stored);
  await host.advance(1000);
  assert.equal((await running).pauseMs, 500);
});

Deno.test("a resharding is done once the indexes are built, which it polls for", async () => {
  const { host, cluster, run } = start();
  cluster.next.isRebuilt = () => host.now() >= 3000;
  const running = run();
  await host.advance(2900);
  assert.ok(await isPending(running));
  await host.advance(1100);
  assert.equal((await running).phase, "done");
});

Deno.test("new shards that are down after the switch do not fail the resharding", async () => {
  const { cluster, run } = start();
  cluster.next.isRebuilt = fail;
  assert.equal((await run()).phase, "indexing");
});
