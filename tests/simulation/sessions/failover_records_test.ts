// Failover records, their metrics, and the cluster's view of sessions.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { failovers } from "../../../core/contracts/failover.ts";
import { maintenance } from "../../../core/contracts/node.ts";
import { views } from "../../../core/contracts/views.ts";
import { defineService, type Node, type NodeEvent } from "../../../mod.ts";
import { clusterSessions } from "../../../plugins/operations/admin/sessions.ts";
import type { FailoversView } from "../../../plugins/shared/views/failover_views.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once, patient, SessionWorld } from "./fixture.ts";
import { Bank } from "../transactions/ledger.ts";

const recordsAt = (node: SimNode<Node>) => node.value.get(failovers).list();
const viewAt = (node: SimNode<Node>) =>
  node.value.get(views).read(node.name, "failovers") as Promise<FailoversView>;
const total = (nodes: readonly SimNode<Node>[], name: string) =>
  nodes.reduce((sum, it) => sum + it.value.metrics().failover[name], 0);

function collectFailovers(node: SimNode<Node>) {
  const events: Extract<NodeEvent, { type: "failover" }>[] = [];
  void (async () => {
    for await (const it of node.value.events()) if (it.type === "failover") events.push(it);
  })();
  return events;
}

/** Gives a node a lock, a leadership and a running job, each of which another node waits for. */
async function giveWork(sim: Simulation, holder: Node, successor: Node): Promise<void> {
  const forever = () => new Promise(() => {});
  for (const node of [holder, successor]) {
    node.lock("ledger").catch(() => {});
    node.elect("billing", forever);
    node.cron("report", "* * * * * *", { idempotent: true }, forever);
    await sim.run(2500);
  }
}

for (const connections of ["reset", "silent"] as const) {
  extendedScenario(
    `one record tells where a node's work went (${connections})`,
    once,
    async (sim) => {
      const world = await SessionWorld.start(sim, "abc");
      const victim = world.ownerOf("ada");
      const survivors = world.hosts.filter((it) => it !== victim);
      const [successor] = survivors;
      const nodes = [...survivors, world.caller];
      const events = collectFailovers(successor);
      await giveWork(sim, victim.value, successor.value);
      const migrations = total(nodes, "session_migrations");
      const call = world.session("ada").slowPush({ item: 1, ms: 500 }, patient);
      await sim.run(100);
      victim.crash({ connections });
      await call;
      await sim.run(connections === "reset" ? 3000 : 2000);
      const [early] = (await viewAt(successor)).failovers;
      assert.deepEqual(early.pending.map((it) => `${it.kind} ${it.name}`).sort(), [
        "jobs report",
        "leaderships billing",
        "locks ledger",
      ]);

      await sim.run(40_000);
      const [record, ...others] = await recordsAt(successor);
      assert.deepEqual([record.node, record.id, others], [victim.name, early.id, []]);
      const owner = world.ownerOf("ada").name;
      const moves = record.moves.map((it) => `${it.kind} ${it.name.split("/")[0]} ${it.to}`);
      for (const move of [`calls list ${owner}`, `sessions list ${owner}`]) {
        assert.ok(moves.includes(move), `${move} is not in ${moves}`);
      }
      for (const { kind, name } of early.pending) {
        assert.ok(
          moves.includes(`${kind} ${name} ${successor.name}`),
          `${name} is not in ${moves}`,
        );
      }
      assert.ok(record.tookMs > 5000 && record.tookMs < 15_000, `${record.tookMs} ms`);
      for (const node of nodes) {
        assert.deepEqual((await viewAt(node)).failovers, [{
          ...record,
          isDown: true,
          pending: [],
        }]);
      }
      assert.deepEqual({ ...events.at(-1), at: 0 }, { ...record, type: "failover", at: 0 });
      assert.equal(total(nodes, "failover_events"), 1);
      assert.equal(total(nodes, "session_migrations") - migrations, record.held.sessions);

      for (const node of survivors) node.crash();
      for (const node of survivors) await node.start();
      await sim.run(15_000);
      assert.deepEqual((await recordsAt(successor)).find((it) => it.id === record.id), record);
    },
  );
}

extendedScenario("planned stops and released locks are not failures", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  const [a, b] = world.hosts;
  const lock = await a.value.lock("ledger");
  const next = b.value.lock("ledger");
  await sim.run(500);
  await lock.release();
  await next;
  for (const host of world.hosts) {
    await host.stop();
    await sim.run(3000);
    await host.start();
    await sim.run(15_000);
  }
  assert.deepEqual(await recordsAt(a), []);
});

async function raftCluster(sim: Simulation, plugins = {}): Promise<SimNode<Node>[]> {
  const nodes: SimNode<Node>[] = [];
  for (const name of "abc") {
    const seeds = nodes.map((it) => `${it.name}:7000`);
    const start = simulatedNode({ plugins: { static: { seeds }, raft: true, ...plugins } });
    nodes.push(await sim.node(name, start));
  }
  await sim.run(15_000);
  return nodes;
}

scenario("each crash has its own record, and the five metrics count", once, async (sim) => {
  const nodes = await raftCluster(sim);
  const { leader } = await nodes[0].value.get(coordination).status();
  const victim = nodes.find((it) => it.name === leader)!;
  const survivors = nodes.filter((it) => it !== victim);
  const elections = total(survivors, "leader_elections");
  for (let round = 0; round < 2; round++) {
    victim.crash({ connections: "reset" });
    await sim.run(5000);
    await victim.start();
    await sim.run(8000);
  }
  const records = (await viewAt(victim)).failovers;
  assert.deepEqual(records.map(({ node, isDown, held }) => ({ node, isDown, held })), [
    { node: leader, isDown: false, held: {} },
    { node: leader, isDown: false, held: { leaderships: 1 } },
  ]);
  for (const ms of [30_000, 30_000, 0]) await survivors[0].value.get(maintenance).hold("turn", ms);
  assert.equal(total(survivors, "leader_elections") - elections, 1);
  assert.equal(total(nodes, "failover_events"), 2);
  assert.equal(total(nodes, "rolling_restarts"), 1);
  assert.equal(total(nodes, "session_migrations") + total(nodes, "transaction_recoveries"), 0);
});

const slow = defineService("slow", {
  version: 1,
  methods: { work: { input: z.void(), output: z.void(), idempotent: true } },
});

for (const connections of ["reset", "silent"] as const) {
  extendedScenario(
    `regions, service calls and lost jobs are recorded (${connections})`,
    once,
    async (sim) => {
      const [a, b, c] = await raftCluster(sim, { replication: { tracking: "comparison" } });
      const forever = () => new Promise<void>(() => {});
      await c.value.memory("baskets", { bytes: 4096, backup: "b" });
      c.value.serve(slow, { work: forever });
      c.value.cron("report", "* * * * * *", forever);
      await sim.run(3000);
      const calls = [1, 2, 3].map(() => a.value.client(slow).work(undefined, patient));
      await sim.run(500);
      b.value.serve(slow, { work() {} });
      b.value.cron("report", "* * * * * *", () => {});
      await sim.run(1000);
      c.crash({ connections });
      await Promise.all(calls);
      await sim.run(40_000);
      const [{ moves }] = await recordsAt(a);
      assert.deepEqual(moves.map((it) => `${it.kind} ${it.name} ${it.count} ${it.to}`).sort(), [
        "calls slow 3 b",
        "jobs report 1 lost",
        "regions baskets 1 b",
      ]);
    },
  );
}

scenario("a transaction is pending until recovery has finished it", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes: [coordinator, other], ledgers: [, right] } = bank;
  right.onRequest = (verb) => assert.ok(verb !== "commit", "the ledger is down");
  await assert.rejects(bank.transfer(coordinator), { code: "transaction_incomplete" });
  coordinator.crash({ connections: "reset" });
  await sim.run(5000);
  const [{ pending }] = (await viewAt(other)).failovers;
  assert.deepEqual(pending.map((it) => it.kind), ["transactions"]);
  right.onRequest = () => {};
  await bank.settle(sim, other);
  await sim.run(5000);
  const [{ moves }] = await recordsAt(other);
  assert.deepEqual(moves.map(({ name, to }) => [name, to]), [[pending[0].name, "committed"]]);
});

scenario("a node that was cut off does not report the majority as failed", once, async (sim) => {
  const [a, b, c] = await raftCluster(sim);
  const partition = sim.partition([c.name], [a.name, b.name]);
  await sim.run(40_000);
  partition[Symbol.dispose]();
  await sim.run(60_000);
  assert.deepEqual((await recordsAt(c)).map((it) => it.node), ["c"]);
});

scenario("any node shows lag, hot keys and the hosts that do not answer", once, async (sim) => {
  const world = await SessionWorld.start(sim, "abc");
  const { value: caller } = world.caller;
  const read = () => clusterSessions(world.caller.host, caller.get(views));
  for (let item = 0; item < 20; item++) await world.session("ada").push(item, patient);
  const { logs: [log], silent } = await read();
  assert.deepEqual([log.name, log.isSessionType, silent], ["list", true, []]);
  assert.deepEqual([log.hotKeys[0].key, log.hotKeys[0].node], ["ada", world.ownerOf("ada").name]);
  for (const { copies, problem } of log.shards) {
    assert.deepEqual([copies.map((it) => it.lag), problem], [[0, 0, 0], undefined]);
  }
  const victim = world.ownerOf("ada");
  victim.crash({ connections: "silent" });
  assert.deepEqual((await read()).silent.map((it) => it.node), [victim.name]);
});
