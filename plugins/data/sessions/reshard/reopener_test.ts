import assert from "node:assert/strict";
import { FakeShard } from "../../../../tests/doubles/shard.ts";
import type { TypeContext } from "../../shards/primary/feature.ts";
import type { Primary } from "../../shards/primary/primary.ts";
import { FakeCluster } from "./fakes.ts";
import { Reopener, type ReopenerDependencies } from "./reopener.ts";

const plan = { generation: 7, shards: 3, partitioned: false, node: "runner", run: 5 };

function start(shard: FakeShard) {
  const { host, type, term } = shard;
  const cluster = new FakeCluster();
  const counts = { repairs: 0 };
  const lock = { isHeld: true, answer: Promise.resolve(), waitingReads: 0 };
  const engine = {
    async read() {
      lock.waitingReads++;
      await lock.answer;
      lock.waitingReads--;
      return { entries: lock.isHeld ? [{ created: plan.run }] : [] };
    },
  };
  const primary = { term, repair: { restart: () => counts.repairs++ } } as unknown as Primary;
  const log = { layouts: cluster.layouts, routes: () => cluster.routes };
  const reopener = new Reopener(
    { log, engines: [engine] } as unknown as ReopenerDependencies,
    { type, primaries: () => [primary] } as unknown as TypeContext<Primary>,
  );
  reopener.lead(primary);
  const close = () => term.setRestore({ phase: "closed", resharding: plan.generation });
  const warnings = () => host.lines.filter((it) => it.level === "warn").length;
  return { host, term, cluster, counts, lock, reopener, close, warnings };
}

Deno.test("a type without a plan costs no timer, and still passes on its event floor", async () => {
  await using shard = await FakeShard.open();
  const { host, term, reopener } = start(shard);
  term.resume();
  reopener.review();
  assert.equal(host.pendingTimers, 0);
  assert.ok(term.parts.some((it) => it.leave?.()["event floor"] === 0));
});

Deno.test("a shard stays closed while the plan's node holds its lock, and no longer", async () => {
  await using shard = await FakeShard.open();
  const { host, term, cluster, counts, lock, close, warnings } = start(shard);
  cluster.store({ plan });
  close();
  await host.advance(2500);
  assert.deepEqual([term.restore.phase, cluster.stored.plan, counts.repairs], ["closed", plan, 0]);
  lock.isHeld = false;
  await host.advance(1000);
  assert.deepEqual([term.restore.phase, cluster.stored.plan], ["open", undefined]);
  assert.deepEqual([counts.repairs, warnings(), host.pendingTimers], [1, 1, 0]);
});

Deno.test("each plan of a stopped node is cancelled, also before any shard closes", async () => {
  await using shard = await FakeShard.open();
  const { host, cluster, lock, reopener } = start(shard);
  lock.isHeld = false;
  for (const generation of [7, 8]) {
    cluster.store({ plan: { ...plan, generation } });
    reopener.review();
    await host.advance(1000);
    assert.equal(cluster.stored.plan, undefined);
  }
});

Deno.test("a shard opens as soon as its node learns of a cancellation", async () => {
  await using shard = await FakeShard.open();
  const { host, term, cluster, reopener, close } = start(shard);
  cluster.store({ plan });
  close();
  await host.advance(100);
  cluster.store({});
  reopener.review();
  await host.advance(0);
  assert.deepEqual([term.restore.phase, host.pendingTimers], ["open", 0]);
});

Deno.test("an old shard stays closed for a plan or a switch that its node has missed", async () => {
  await using shard = await FakeShard.open();
  const { host, term, cluster, close } = start(shard);
  cluster.isInformed = false;
  cluster.store({ plan });
  close();
  await host.advance(1500);
  cluster.store({ layout: plan });
  await host.advance(1500);
  assert.equal(term.restore.phase, "closed");
});

Deno.test("a plan that has switched meanwhile is not reported as cancelled", async () => {
  await using shard = await FakeShard.open();
  const { host, cluster, lock, close, warnings } = start(shard);
  cluster.store({ layout: plan });
  cluster.routes.plan = plan;
  lock.isHeld = false;
  close();
  await host.advance(0);
  assert.equal(warnings(), 0);
});

Deno.test("a new shard opens after the switch without the store, once its log lets it", async () => {
  await using shard = await FakeShard.open({ layout: plan });
  const { host, term, cluster, counts, reopener } = start(shard);
  cluster.layouts.read = () => Promise.reject(new Error("no quorum"));
  shard.isRefusing = true;
  reopener.review();
  await host.advance(500);
  assert.deepEqual([term.restore.phase, counts.repairs], ["loading", 0]);
  shard.isRefusing = false;
  await host.advance(500);
  assert.deepEqual([term.restore.phase, counts.repairs], ["open", 1]);
});

Deno.test("a slow store gets one request at a time, and a stopped type cancels nothing", async () => {
  await using shard = await FakeShard.open();
  const { host, term, cluster, lock, reopener, close } = start(shard);
  const slow = Promise.withResolvers<void>();
  lock.answer = slow.promise;
  cluster.store({ plan });
  close();
  await host.advance(0);
  term.resume();
  await host.advance(3000);
  assert.equal(lock.waitingReads, 1);
  reopener[Symbol.dispose]();
  slow.resolve();
  await host.advance(0);
  lock.isHeld = false;
  await host.advance(3000);
  assert.deepEqual(cluster.stored.plan, plan);
});

Deno.test("a type has one timer for its checks, until it stops", async () => {
  await using shard = await FakeShard.open();
  const { host, term, reopener, close } = start(shard);
  close();
  term.resume();
  assert.equal(host.pendingTimers, 1);
  reopener[Symbol.dispose]();
  assert.equal(host.pendingTimers, 0);
});
