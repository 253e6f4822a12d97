// Coordination where nothing is broken and something is slow: a line, a disk, a member that stands still.
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Services } from "../../../core/contracts/services.ts";
import { takeLock } from "../../../plugins/shared/coordination/locks.ts";
import { GroupClient } from "../../../plugins/cluster/coordination/raft/client.ts";
import { coordinationService } from "../../../plugins/cluster/coordination/raft/service.ts";
import { cluster, once, watched, write } from "./fixture.ts";
import { extendedScenario, scenario } from "../harness.ts";

scenario("a large value crosses a thin line both ways, and costs no lock", once, async (sim) => {
  const [user] = await cluster(sim, "a");
  const engine = user.value.get(coordination);
  const lock = await user.value.lock("x");
  // On a thinner line, a full socket buffer delays health checks until the link counts as failed.
  sim.link("user", "a", { bytesPerSecond: 200_000 });
  const beganMs = sim.now;
  await write(user, "table", 1 << 20);
  await engine.read("table", { key: "key", timeout: "60s" });
  await engine.read("table", { timeout: "60s" });
  assert.ok(sim.now - beganMs < 17_500, `3 MB took ${sim.now - beganMs} ms`);
  assert.ok(lock.held);
});

// github.com/etcd-io/etcd/issues/7593 and 16276
for (const trouble of ["that froze", "whose disk hangs"]) {
  scenario(`a watch leaves a member ${trouble}`, once, async (sim) => {
    const [user, ...members] = await cluster(sim);
    const seen = await watched(sim, user, "table");
    for (const member of members.reverse()) {
      if (trouble === "that froze") member.pause(8000);
      else member.disk.delayMs = 8000;
      void write(user, "table");
      await sim.run(6000);
      assert.equal(seen.splice(0).length, 1);
      member.disk.delayMs = 0;
      await sim.run(4000);
    }
  });
}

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
  sim.link("b", "c", { delay: { kind: "exponential", minMs: 200, meanMs: 210 } });
  a.crash();
  await write(user, "table");
});

// github.com/RedisLabs/raft/issues/53
scenario("large values on thin lines between members depose no leader", once, async (sim) => {
  const [user, ...members] = await cluster(sim);
  const engine = user.value.get(coordination);
  const lock = await user.value.lock("x");
  const { term } = await engine.status();
  for (const [one, other] of ["ab", "ac", "bc"]) sim.link(one, other, { bytesPerSecond: 700_000 });
  await Promise.all([user, ...members].map((it) => write(it, "table", 1 << 20)));
  assert.equal((await engine.status()).term, term);
  assert.ok(lock.held);
});

// github.com/nats-io/nats-streaming-server/issues/629
scenario("a program that fills the links deposes no leader", once, async (sim) => {
  const [user, a, ...others] = await cluster(sim);
  const engine = user.value.get(coordination);
  const { term } = await engine.status();
  const bytes = new Uint8Array(3 << 20).map(() => sim.random.below(256));
  for (const { name, value } of others) {
    value.handle("custom.large", () => {});
    sim.link("a", name, { bytesPerSecond: 1_000_000 });
    void a.value.send(name, "custom.large", bytes, { reliability: "best-effort" });
  }
  await sim.run(5000);
  assert.equal((await engine.status()).term, term);
});

// github.com/etcd-io/etcd/issues/11826
scenario("a node has more watches than its links have streams", once, async (sim) => {
  const [user] = await cluster(sim, "a", { peers: { link: { maxStreams: 100 } } });
  const all = await Promise.all(Array.from({ length: 500 }, (_, i) => watched(sim, user, `t${i}`)));
  await Promise.all(all.map((_, i) => write(user, `t${i}`)));
  await sim.until(() => all.every((it) => it.length === 1), 1000);
});

// github.com/etcd-io/etcd/issues/17529
scenario("a watch that is not read holds up no other, and begins anew", once, async (sim) => {
  const [user] = await cluster(sim, "a");
  const news = user.value.get(coordination).watch("table", new AbortController().signal);
  const unread = news[Symbol.asyncIterator]();
  await unread.next();
  void unread.next();
  const seen = await watched(sim, user, "table");
  for (let i = 0; i < 10; i++) await write(user, "table", 1 << 20);
  await sim.until(() => seen.length === 10, 1000);
  assert.equal((await unread.next()).value.kind, "view");
});

extendedScenario("watches that come and go are each told every change once", once, async (sim) => {
  const [user, a, b] = await cluster(sim);
  const written: number[][] = [[], [], []];
  const watches = Array.from({ length: 40 }, async (_, i) => {
    await sim.run(sim.random.float() * 200);
    const told: number[] = [];
    for await (
      const it of user.value.get(coordination).watch(`t${i % 3}`, new AbortController().signal)
    ) {
      if (told.push(it.revision) > 10) break;
      await sim.run(sim.random.float() * 20);
    }
    return told;
  });
  for (let i = 0; i < 300; i++) {
    if (i === 15) a.crash();
    written[i % 3].push(await write(b, `t${i % 3}`));
    await sim.run(5);
  }
  (await Promise.all(watches)).forEach(([view, ...changes], i) => {
    assert.deepEqual(changes, written[i % 3].filter((it) => it > view).slice(0, 10));
  });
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
