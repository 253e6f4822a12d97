// A restore of what was lost overwrites no copy that may be intact, and lets no lost type look empty.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineTable, type Node } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { Bank, numbered, once, patient, raftState } from "./fixture.ts";

const state = z.object({ n: z.int() });
const orders = defineTable("order", { state, shards: 4 });
const later = defineTable("later", { state, shards: 2 });
const keys = numbered(8);

/** A full node and workers. The nodes in `hosts` host the orders whenever they start. */
async function shop(sim: Simulation, workers: string) {
  const hosts = new Set<string>();
  const setUp = (node: Node) => void (hosts.has(node.id) && node.host(orders));
  const bank = await Bank.start(sim, "a", { setUp });
  const nodes = { a: bank.hosts[0] };
  for (const name of workers) nodes[name] = await bank.add(name, "rhizomorph", false);
  return {
    bank,
    nodes,
    hosts,
    async host(names: string) {
      for (const name of names) {
        hosts.add(name);
        nodes[name].value.host(orders);
      }
      await sim.run(20_000);
    },
    async setAll(n: number) {
      for (const key of keys) await bank.node.table(orders).put(key, { n }, patient);
    },
    async values() {
      const records = await bank.node.table(orders).getMany(keys, patient);
      return [...new Set(records.map((it) => it?.n))];
    },
  };
}

for (const absence of ["is still starting", "is down"]) {
  scenario(`the copies of a node that ${absence} are not lost`, once, async (sim) => {
    const { bank, nodes, hosts, host, setAll, values } = await shop(sim, "w");
    await host("w");
    await setAll(1);
    const file = await bank.backUp();
    await setAll(2);
    hosts.delete("w");
    await nodes.w.stop();
    if (absence === "is still starting") await nodes.w.start();
    await host("a");

    const { replaced, unavailable, warnings } = await bank.restore(file, { lost: true });
    assert.deepEqual([replaced, unavailable], [[], ["order"]]);
    assert.match(warnings!.join(), /may be intact on "w".*--lost-node w/);
    if (absence === "is down") await nodes.w.start();
    await sim.run(5000);
    await assert.rejects(bank.restore(file, { lost: true, lostNodes: ["w"] }), /it is running/);
    await host("w");
    assert.deepEqual(await values(), [2]);
  });
}

scenario("every shard goes on from the host that has survived a power cut", once, async (sim) => {
  const { bank, nodes, host, setAll, values } = await shop(sim, "vw");
  await host("vw");
  await setAll(1);
  const file = await bank.backUp();
  await setAll(2);
  nodes.v.crash();
  nodes.w.crash();
  await nodes.v.start();
  await sim.run(60_000);

  assert.deepEqual((await bank.restore(file, { lost: true })).unavailable, ["order"]);
  const mistyped = await bank.restore(file, { lost: true, lostNodes: ["x"], dryRun: true });
  assert.match(mistyped.warnings!.join(), /"x" is named as lost, but .* "v", "w"/);
  const { unavailable } = await bank.restore(file, { lost: true, lostNodes: ["w"] });
  assert.deepEqual(unavailable, []);
  assert.deepEqual(await values(), [2]);
});

scenario("a dry run does not ask about a node that is named as lost", once, async (sim) => {
  const { bank, nodes, host, setAll } = await shop(sim, "w");
  await host("w");
  await setAll(1);
  const file = await bank.backUp();
  nodes.w.crash();
  await host("a");
  assert.match(bank.node.health().reasons.join(), /--lost --lost-node/);

  const { checks } = await bank.restore(file, { lost: true, lostNodes: ["w"], dryRun: true });
  const hosts = checks!.map((it) => it.subject).filter((it) => it.startsWith('"order" on'));
  assert.deepEqual(hosts, ['"order" on "a"']);
});

scenario("a restore names the types that still do not answer", once, async (sim) => {
  const { bank, nodes, host, setAll, values } = await shop(sim, "vw");
  await host("vw");
  await setAll(1);
  const file = await bank.backUp();
  nodes.w.crash();
  await sim.run(30_000);

  const { unavailable, warnings } = await bank.restore(file, { lost: true });
  assert.deepEqual(unavailable, ["order"]);
  assert.match(warnings!.join(), /"order" stays unavailable.*another host/);
  await host("a");
  assert.deepEqual(await values(), [1]);
});

/** Orders on the worker, in a cluster whose Raft state has gone back to before they existed. */
async function rebuiltShop(sim: Simulation, loseWorker: (worker) => unknown) {
  const parts = await shop(sim, "w");
  const { bank, nodes, hosts, host, setAll } = parts;
  const raftBackup = await raftState(bank.node);
  await host("w");
  await setAll(1);
  const file = await bank.backUp();
  await setAll(2);
  hosts.delete("w");
  await loseWorker(nodes.w);
  await raftState(bank.node, raftBackup);
  await sim.restart("a");
  await host("a");
  await assert.rejects(bank.node.table(orders).get(keys[0]), /newer than that backup/);
  assert.match(bank.node.health().reasons.join(), /"order" has 4 shards out of service/);
  return { ...parts, file };
}

scenario("a type that is newer than the Raft backup is lost until restored", once, async (sim) => {
  const { bank, file, values } = await rebuiltShop(sim, (worker) => worker.crash());
  const { replaced, unavailable } = await bank.restore(file, { lost: true });
  assert.deepEqual([replaced, unavailable], [[{ kind: "sessions", name: "order" }], []]);
  assert.deepEqual(await values(), [1]);

  bank.node.host(later);
  assert.equal(await bank.node.table(later).get("any", patient), undefined);
});

scenario("such a type is left to a survivor that is still starting", once, async (sim) => {
  const { bank, file, host, values } = await rebuiltShop(sim, async (worker) => {
    await worker.stop();
    await worker.start();
  });
  const { replaced, unavailable } = await bank.restore(file, { lost: true });
  assert.deepEqual([replaced, unavailable], [[], ["order"]]);
  await host("w");
  assert.deepEqual(await values(), [2]);
});

scenario("a type that is new during a rebuild starts on request", once, async (sim) => {
  const { bank, file } = await rebuiltShop(sim, (worker) => worker.crash());
  bank.node.host(later);
  await sim.run(20_000);
  const { unavailable, warnings } = await bank.restore(file, { lost: true });
  assert.deepEqual(unavailable, ["later"]);
  assert.match(warnings!.join(), /this file lacks it.*accept-loss later/);
  await bank.node.get(replicationLog).acceptLoss("later");
  assert.equal(await bank.node.table(later).get("any", patient), undefined);
});

scenario("a type of the file that is hosted only later does not look empty", once, async (sim) => {
  const { bank, nodes, host, setAll, values } = await shop(sim, "w");
  const raftBackup = await raftState(bank.node);
  await host("w");
  await setAll(1);
  const file = await bank.backUp();
  nodes.w.crash();
  await raftState(bank.node, raftBackup);
  await sim.restart("a");
  assert.match((await bank.restore(file, { lost: true })).warnings!.join(), /No node hosts/);
  await host("a");
  await assert.rejects(bank.node.table(orders).get(keys[0]), /newer than that backup/);
  await bank.restore(file, { lost: true });
  assert.deepEqual(await values(), [1]);
});
