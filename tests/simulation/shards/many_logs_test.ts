// What further logs cost a host: writes, messages, transactions and idle work.
import assert from "node:assert/strict";
import { messageTypes } from "@mycnet/protocols/frame";
import { ShardCopy } from "@mycnet/protocols/replication";
import { coordination } from "../../../core/contracts/coordination.ts";
import { policy } from "../../../core/contracts/identity.ts";
import { replicationLog, shardsTable } from "../../../core/contracts/replication_log.ts";
import { codeOf, MycnetError } from "../../../core/kernel/errors.ts";
import { isBackground } from "../../../plugins/cluster/peers/links/background.ts";
import { batchType, Channel } from "../../../plugins/data/replication_log/hosts/channel.ts";
import { ShardPlacer } from "../../../plugins/data/replication_log/placement/placer.ts";
import { RecordBatch } from "../../../plugins/data/replication_log/records/record_batch.ts";
import { Replicator } from "../../../plugins/data/replication_log/replication/replicator.ts";
import { Shard } from "../../../plugins/data/replication_log/shard/shard.ts";
import { Snapshots } from "../../../plugins/data/replication_log/replication/snapshots.ts";
import { GroupClient } from "../../../plugins/cluster/coordination/raft/client.ts";
import { Journal } from "../../../plugins/shared/journal/journal.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { options } from "./disk_faults.ts";
import { ManyLogs } from "./many_logs.ts";

const once = { ...options, seeds: 1 };
const logs = Array.from({ length: 10 }, (_, at) => `log${at}`);

/** Records the arguments of a method's calls, until disposed. */
function spy({ prototype }, method: string) {
  const original = prototype[method];
  const calls = [];
  prototype[method] = function (...args) {
    calls.push(args);
    return original.apply(this, args);
  };
  return { calls, [Symbol.dispose]: () => void (prototype[method] = original) };
}

/** Appends to every shard of every log at once, and counts the journal records and the batches. */
async function costOfAppends(world: ManyLogs) {
  await world.sim.run(5000);
  using appends = spy(Journal, "append");
  using sends = spy(Channel, "send");
  await Promise.all(logs.flatMap((log) => [0, 1, 2].map((shard) => world.append(log, shard))));
  const routes = sends.calls.filter(([, type]) => type === batchType).map(([, , route]) => route);
  return { records: appends.calls.length, routes };
}

scenario("logs share writes and messages", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs, shards: 3 });
  const { records, routes } = await costOfAppends(world);
  assert.ok(records <= 9 && routes.length <= 18, `${records} records, ${routes.length} batches`);
  await world.assertIntact();
});

scenario("the policy applies to each log of a batch", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: logs.slice(0, 2), shards: 3 });
  const rules = world.nodes.z.value.get(policy);
  const refusal = rules.refusal.bind(rules);
  rules.refusal = (peer, act, name) => name === "log0" ? "no" : refusal(peer, act, name);
  const refused = [0, 1, 2].map((shard) => world.append("log0", shard));
  await Promise.all([0, 1, 2].map((shard) => world.append("log1", shard)));
  assert.equal(await Promise.race([...refused, sim.run(500).then(() => "waiting")]), "waiting");
  rules.refusal = refusal;
  await Promise.all(refused);
});

extendedScenario(
  "a failover changes the placements of many logs in each transaction",
  once,
  async (sim) => {
    const names = Array.from({ length: 70 }, (_, at) => `log${at}`);
    const world = await ManyLogs.start(sim, { hosts: "xyz", logs: names, shards: 3 });
    using commits = spy(GroupClient, "commit");
    world.nodes.x.crash();
    await sim.run(6000);
    const placements = commits.calls.map(([it]) => it).filter((it) =>
      it.then[0].table === shardsTable
    );
    assert.equal(placements.flatMap((it) => it.then).length, 210);
    assert.ok(placements.length <= 12, `${placements.length} transactions`);
    assert.ok(placements.every((it) => it.if.length <= 128), "etcd would refuse a transaction");
  },
);

scenario("a new shard takes two writes, and one message for each copy", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: [], shards: 60 });
  using writes = spy(RecordBatch, "add");
  using steps = spy(Snapshots, "handleSnapshot");
  world.host("wide");
  await world.heal();
  // Shard 0 may be created before all hosts have registered, and then moves.
  assert.ok(writes.calls.length <= 2 * 60 + 4, `${writes.calls.length} writes`);
  assert.equal(steps.calls.length, 2 * 60);
  await world.append("wide", 7);
  await world.assertIntact();
});

scenario("many new logs wait for hosts that register a moment later", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: [], shards: 6 });
  using terms = spy(Shard, "lead");
  for (const name of "xyz") {
    for (const log of logs) world.hostOn(world.nodes[name].value, name, log);
    await sim.run(200);
  }
  await world.heal();
  assert.equal(terms.calls.length, 6 * logs.length);
});

scenario("a slow store does not make both backups take over", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: ["wide"], shards: 60 });
  const { commit } = GroupClient.prototype;
  using _restore = { [Symbol.dispose]: () => void (GroupClient.prototype.commit = commit) };
  GroupClient.prototype.commit = async function (...args) {
    await sim.run(1500);
    return await commit.apply(this, args);
  };
  using writes = spy(RecordBatch, "add");
  world.nodes.x.crash();
  await sim.run(8000);
  assert.equal(writes.calls.length, 60);
});

scenario("shards that wait for a host get few steps", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: ["wide"], shards: 30 });
  world.nodes.x.crash();
  await sim.run(4000);
  using steps = spy(ShardPlacer, "step");
  await sim.run(6000); // 20 ticks
  assert.ok(steps.calls.length <= 2 * 30 * 5, `${steps.calls.length} steps`);
});

scenario("a busy shard sends its commit position only with entries", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: ["log"], shards: 1 });
  await sim.run(5000);
  using appends = spy(ShardCopy, "handleAppend");
  for (let at = 0; at < 10; at++) {
    await world.append("log");
    await sim.run(400);
  }
  assert.equal(appends.calls.length, 2 * 10);
  await sim.run(1000);
  assert.equal(appends.calls.length, 2 * 11);
});

scenario("a write that is refused fails no other of its batch", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: [] });
  const engine = world.nodes.v.value.get(coordination);
  const { signal } = new AbortController();
  const rules = world.nodes.v.value.get(policy);
  const refusal = rules.refusal.bind(rules);
  rules.refusal = (peer, act, name) => name === "denied" ? "no" : refusal(peer, act, name);
  const fences = [{ table: "mycnet.format", key: "none", revision: 0 }];
  const refusedWrites = [
    [{ revision: 7 }, false],
    [{ fences: [...fences, { table: shardsTable, key: "other/drop", revision: 7 }] }, false],
    [{ key: "denied/0" }, "permission_denied"],
    [{ signal: AbortSignal.abort(new MycnetError("closed", "dropped")) }, "closed"],
  ] as const;
  for (const [round, [refused, outcome]] of refusedWrites.entries()) {
    const batch = new RecordBatch(engine, signal);
    const results = [{}, refused, {}].map((it, at) => {
      const write = { key: `log${round}/${at}`, revision: 0, value: Uint8Array.of(at) };
      return batch.add({ ...write, fences, signal, ...it }).then((it) => it.held, codeOf);
    });
    await batch.commit();
    assert.deepEqual(await Promise.all(results), [true, outcome, true]);
  }
});

scenario(
  "a new shard survives a write of its record that only seems to fail",
  once,
  async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs: [] });
    const { commit } = GroupClient.prototype;
    using _restore = { [Symbol.dispose]: () => void (GroupClient.prototype.commit = commit) };
    let late;
    GroupClient.prototype.commit = async function (transaction, options) {
      if (transaction.then[0].key !== "log/0") return await commit.call(this, transaction, options);
      if (late === undefined) {
        late = transaction;
        throw new MycnetError("no_quorum", "timed out");
      }
      await commit.call(this, late, options);
      return await commit.call(this, transaction, options);
    };
    world.host("log");
    await world.heal();
  },
);

scenario("hosts share the primaries of a log evenly", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "pqrstu", logs: ["log"], shards: 6 });
  const routes = world.nodes.v.value.get(replicationLog).routes("log");
  await sim.run(5000);
  const owners = Array.from({ length: 6 }, (_, shard) => routes.owner(shard));
  assert.equal(new Set(owners).size, 6);
});

scenario("idle logs sleep, and wake for a failure or a new setting", once, async (sim) => {
  assert.ok(isBackground(messageTypes["shards.status"], {}));
  const longNames = logs.map((it) => it.padEnd(40, "s"));
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: longNames });
  await sim.run(10_000);
  {
    using steps = spy(ShardPlacer, "step");
    using flushes = spy(Replicator, "collect");
    using sends = spy(Channel, "send");
    await sim.run(30_000);
    assert.ok(sends.calls.every(([, , , body]) => body.length < 20), "a ping lists all logs");
    assert.deepEqual([steps.calls.length, flushes.calls.length], [0, 0]);
  }
  const copies = async () => {
    const status = await world.nodes.v.value.get(replicationLog).status();
    return new Set(status.flatMap((it) => it.shards).map((it) => it.copies.length));
  };
  world.nodes.x.pause(5000);
  await sim.run(2200);
  assert.deepEqual(await copies(), new Set([2]));
  await sim.run(20_000);
  assert.deepEqual(await copies(), new Set([3]));
  const plugins = { "replication-log": { copies: 2 } };
  for (const name of "xyz") await world.nodes[name].value.reconfigure({ plugins });
  await sim.run(2000);
  assert.deepEqual(await copies(), new Set([2]));
});

scenario("a link to a node without copies wakes no shard", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs: ["log"] });
  await sim.run(10_000);
  using flushes = spy(Replicator, "flushLater");
  world.nodes.v.crash();
  await world.nodes.v.start();
  await sim.run(5000);
  assert.equal(flushes.calls.length, 0);
});

scenario("shards rest while the hosts have different values of copies", once, async (sim) => {
  const copies = { a: 3, b: 3, c: 3, d: 3, e: 2 };
  const world = await ManyLogs.start(sim, { hosts: "abcde", logs: ["cart"], shards: 32, copies });
  const routes = world.nodes.v.value.get(replicationLog).routes("cart");
  const epochs = () => Array.from({ length: 32 }, (_, at) => routes.term(at)!.epoch);
  world.nodes.b.crash();
  await sim.run(5000);
  const before = epochs();
  await sim.run(10_000);
  assert.deepEqual(epochs(), before);
});

scenario(
  "all logs together keep a 16th of the memory limit for an absent host",
  once,
  async (sim) => {
    const busy = logs.slice(0, 3);
    const world = await ManyLogs.start(sim, {
      hosts: "xyz",
      logs: busy,
      shards: 1,
      memoryLimit: "192Mi",
    });
    using flushes = spy(Replicator, "flushLater");
    const keptMiB = () => {
      const shards = new Set<Shard>(flushes.calls.map(([shard]) => shard));
      const sizes = [...shards].map(({ copy: { log } }) => log.bytesBetween(log.base, log.last));
      return sizes.reduce((sum, it) => sum + it, 0) / 2 ** 20;
    };
    world.nodes.z.crash();
    await sim.run(5000);
    for (const log of busy) await world.fill(log, 1.5);
    await sim.run(1000);
    // Of two hosts, which have 18 MB each.
    assert.ok(keptMiB() > 20 && keptMiB() <= 24, `${keptMiB()} MiB`);
    await world.nodes.z.start();
    await world.assertIntact();
    await sim.run(5000);
    assert.equal(keptMiB(), 0);
  },
);
