// A restarted node says that it is catching up, until the next one can stop without an outage.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { cluster, write } from "../coordination/fixture.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { patient, SessionWorld } from "../sessions/fixture.ts";

const seeds = { seeds: 3, runs: 1 };

scenario("once a restarted voter waits for nothing, another one can stop", seeds, async (sim) => {
  const [user, , b, c] = await cluster(sim);
  await c.stop();
  await write(user, "missed");
  c.disk.delayMs = 20; // The node is ready long before it has read its log.
  await c.start();
  const atStart = c.value.health().waitingFor;
  await sim.until(() => c.value.health().waitingFor === undefined);
  await b.stop();
  const sinceMs = sim.now;
  await write(user, "after");
  assert(sim.now - sinceMs < 500, `the write took ${sim.now - sinceMs} ms`);
  assert.equal(atStart, "to catch up with the Raft log");
});

scenario("a voter that has no leader to catch up with stops waiting", seeds, async (sim) => {
  const [, a, b, c] = await cluster(sim);
  await sim.run(1000);
  for (const node of [a, b, c]) node.crash();
  await c.start();
  await sim.until(() => c.value.health().waitingFor === undefined, 10_000);
});

extendedScenario(
  "health names a restarted host's copies until all are in sync",
  seeds,
  async (sim) => {
    const world = await SessionWorld.start(sim, "abc");
    const [a, , c] = world.hosts;
    await c.stop();
    world.script = ({ state }) => {
      state.padding = Uint8Array.from({ length: 20_000 }, () => sim.random.below(256)).toBase64();
    };
    for (let key = 0; key < 20; key++) await world.session(`${key}`).script(undefined, patient);
    for (const other of ["a", "b"]) sim.link(other, "c", { bytesPerSecond: 100_000 });
    await c.start();
    const seen = new Set<string | undefined>();
    await sim.until(() => seen.add(c.value.health().waitingFor).has(undefined));
    assert(seen.has('to bring the copies of "list" in sync'));
    const [{ shards }] = await a.value.get(replicationLog).status();
    for (const { copies } of shards) {
      assert.match(copies.find((it) => it.node === "c")!.role, /primary|backup/);
    }
  },
);

scenario(
  "a new host waits for its copies from the turn in which it registers",
  seeds,
  async (sim) => {
    const world = await SessionWorld.start(sim, "ab");
    await world.add("c");
    const [a, , c] = world.hosts;
    await sim.until(() => c.value.health().waitingFor === undefined);
    const [{ shards }] = await a.value.get(replicationLog).status();
    for (const { copies } of shards) {
      assert.match(copies.find((it) => it.node === "c")?.role ?? "none", /primary|backup/);
    }
  },
);
