// Coordination where nothing is broken and something is slow: a line, a disk, a member that stands still.
import assert from "node:assert/strict";
import { coordination } from "../../core/contracts/coordination.ts";
import type { Services } from "../../core/contracts/services.ts";
import { takeLock } from "../../core/coordination/locks.ts";
import { GroupClient } from "../../plugins/coordination/raft/client.ts";
import { coordinationService } from "../../plugins/coordination/raft/service.ts";
import { cluster, once, watched, write } from "./coordination_cluster.ts";
import { scenario } from "./harness.ts";

const late = (ms: number) =>
  ({ delay: { kind: "exponential", minMs: ms, meanMs: ms + 1 } }) as const;

scenario("a large value crosses a thin line both ways, and costs no lock", once, async (sim) => {
  const [user] = await cluster(sim, "a");
  const engine = user.value.get(coordination);
  const lock = await user.value.lock("x");
  sim.link("user", "a", { bytesPerSecond: 100_000 });
  const beganMs = sim.now;
  await write(user, "table", 1 << 20);
  await engine.read("table", { key: "key", timeout: "60s" });
  await engine.read("table", { timeout: "60s" });
  assert.ok(sim.now - beganMs < 35_000, `3 MB took ${sim.now - beganMs} ms`);
  assert.ok(lock.held);
});

// github.com/etcd-io/etcd/issues/7593
scenario("watches leave a member that froze", once, async (sim) => {
  const [user, a, b] = await cluster(sim);
  const all: unknown[][] = [];
  for (let i = 0; i < 12; i++) all.push(await watched(sim, user, `t${i}`));
  b.crash({ connections: "silent" });
  await Promise.all(all.map((_, i) => write(a, `t${i}`)));
  const t = sim.now; //X
  await sim.until(() => all.every((it) => it.length === 1), 90_000);
  console.log(sim.now - t); //X
});

// github.com/etcd-io/etcd/issues/16276
scenario("watches leave a member whose disk hangs", once, async (sim) => {
  const [user, a, b] = await cluster(sim);
  const all: unknown[][] = [];
  for (let i = 0; i < 12; i++) all.push(await watched(sim, user, `t${i}`));
  b.disk.delayMs = 60_000;
  await Promise.all(all.map((_, i) => write(a, `t${i}`)));
  await sim.until(() => all.every((it) => it.length === 1), 8000);
  b.crash();
});

scenario("a list goes on elsewhere when the leader freezes in it", once, async (sim) => {
  const [user, a] = await cluster(sim);
  for (const key of "123") await write(a, "table", 300_000, key);
  sim.link("user", "a", { bytesPerSecond: 1_000_000 });
  const list = user.value.get(coordination).read("table");
  await sim.run(400);
  sim.partition(["a"], ["user", "b", "c"]);
  assert.equal((await list).entries.length, 3);
});

// github.com/hashicorp/raft/issues/503, github.com/etcd-io/etcd/issues/15247
scenario("a leader whose disk hangs is replaced, and costs no lock", once, async (sim) => {
  const [user, a] = await cluster(sim);
  const lock = await user.value.lock("x");
  await sim.run(sim.random.float() * 4000);
  a.disk.delayMs = 15_000;
  await write(user, "table");
  a.disk.delayMs = 0;
  await sim.run(20_000);
  assert.ok(lock.held);
});

// github.com/etcd-io/etcd/issues/12528
scenario("a leader that wakes from a long pause ends no lease", once, async (sim) => {
  const [user, a] = await cluster(sim);
  const lock = await user.value.lock("x");
  await sim.run(sim.random.float() * 4000);
  a.pause(12_000);
  await sim.run(20_000);
  assert.ok(lock.held);
});

// github.com/rethinkdb/rethinkdb/issues/6038
scenario("members with slow disks elect a leader", once, async (sim) => {
  const [user, a, b, c] = await cluster(sim);
  b.disk.delayMs = c.disk.delayMs = 400;
  a.crash();
  await write(user, "table");
});

// github.com/sofastack/sofa-jraft/issues/583
scenario("members that are far apart elect a leader", once, async (sim) => {
  const [user, a] = await cluster(sim);
  sim.link("b", "c", late(200));
  a.crash();
  await write(user, "table");
});

// github.com/RedisLabs/raft/issues/53
for (const bytesPerSecond of [2e6, 400_000]) {
  scenario("large values on thin lines between members depose no leader", once, async (sim) => {
    const [user, ...members] = await cluster(sim);
    const engine = user.value.get(coordination);
    const lock = await user.value.lock("x");
    const { term } = await engine.status();
    for (const [one, other] of ["ab", "ac", "bc"]) sim.link(one, other, { bytesPerSecond });
    const t = sim.now; //X
    await Promise.all([user, ...members].map((it) => write(it, "table", 1 << 20)));
    console.log(sim.now - t); //X
    assert.equal((await engine.status()).term, term);
    assert.ok(lock.held);
  });
}

// github.com/baidu/braft/issues/423
scenario("a new member catches up over a thin line", once, async (sim) => {
  const [user, a, , c] = await cluster(sim);
  c.crash();
  for (let i = 0; i < 66; i++) await write(a, "table", 1 << 20);
  await sim.run(1000);
  sim.link("a", "c", { bytesPerSecond: 50_000 });
  await c.start();
  const t = sim.now;
  while ((await user.value.get(coordination).status()).spare < 1) {
    await sim.run(1000);
    assert.ok(sim.now - t < 400_000);
  }
  console.log(sim.now - t);
});

// github.com/etcd-io/etcd/issues/11826
scenario("thousands of watches cost their node no lock", once, async (sim) => {
  const [user] = await cluster(sim, "a");
  const lock = await user.value.lock("x");
  const all = await Promise.all(Array.from({ length: 1500 }, () => watched(sim, user, "table")));
  await sim.run(12_000);
  assert.ok(lock.held);
  await write(user, "table");
  await sim.run(2000);
  assert.equal(all.filter((it) => it.length > 0).length, 1500);
});

// github.com/hashicorp/consul/issues/7523
scenario("herd", once, async (sim) => {
  const [user] = await cluster(sim, "a");
  sim.link("user", "a", { bytesPerSecond: 1_000_000 });
  const t = sim.now;
  await Promise.all(
    Array.from({ length: 300 }, async () => (await user.value.lock("x")).release()),
  );
  console.log(sim.now - t);
});

// github.com/redisson/redisson/issues/2714
scenario("a job that ends while its claim waits for disks goes on elsewhere", once, async (sim) => {
  const [user, a] = await cluster(sim, "a");
  const job = user.value.cron("job", "*/2 * * * * *", () => {});
  await sim.run(100);
  a.disk.delayMs = 16_000;
  await sim.run(2500);
  a.disk.delayMs = 0;
  await job[Symbol.asyncDispose]();
  let runs = 0;
  a.value.cron("job", "*/2 * * * * *", () => runs++);
  await sim.until(() => runs > 0, 30_000);
});

// github.com/etcd-io/etcd/issues/9888
scenario("flap", once, async (sim) => {
  const [user, ...m] = await cluster(sim);
  await user.value.lock("x");
  user.crash();
  for (let i = 0; i < 8; i++) {
    await sim.run(6000);
    await sim.restart((await m[0].value.get(coordination).status()).leader!);
  }
  await m[0].value.lock("x", { wait: 0 });
});

// github.com/dkron-io/dkron/issues/1210
scenario("a job misses no time while leaders change", once, async (sim) => {
  const [user] = await cluster(sim);
  const times: number[] = [];
  user.value.cron("job", "*/10 * * * * *", ({ at }) => times.push(at.getTime()));
  for (let i = 0; i < 3; i++) {
    sim.pause((await user.value.get(coordination).status()).leader!, 25_000);
    await sim.run(30_000);
  }
  assert.ok(times.length >= 8, `${times.length} runs`);
  assert.deepEqual(times, times.map((_, i) => times[0] + i * 10_000));
});

// github.com/redisson/redisson/issues/7272
scenario(
  "a request for a lock that arrives after it was taken back holds nothing",
  once,
  async (sim) => {
    const [{ value: user, host }, a] = await cluster(sim, "a");
    const raw = user.client(coordinationService);
    // The first two commits take longer than the next, as if by another link.
    const delays = [500, 300];
    const commit: typeof raw.commit = (...args) =>
      host.sleep(delays.shift() ?? 0).then(() => raw.commit(...args));
    const services = { client: () => ({ ...raw, commit }) } as unknown as Services;
    await using engine = new GroupClient({
      id: "raft",
      host,
      services,
      node: "user",
      hears: () => true,
    });
    void engine.commit({ then: [] });
    await sim.run(50);
    const over = new AbortController();
    host.after(50, () => over.abort());
    await assert.rejects(takeLock({ host, engine, owner: "user" }, "x", { signal: over.signal }));
    await sim.run(1000);
    await a.value.lock("x", { wait: 0 });
  },
);
