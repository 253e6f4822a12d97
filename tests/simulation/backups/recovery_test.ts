// Restores of only what was lost, and the safeguards of the other ways back in time.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineMessage, defineSession, defineTable, type Node } from "../../../mod.ts";
import { decodeFloor, floorRecord } from "../../../plugins/shared/backup/records.ts";
import type { SimNode, Simulation } from "../../../simulation.ts";
import { raftFiles, storeOf } from "../coordination/damage.ts";
import { changeGroup, cluster } from "../coordination/fixture.ts";
import { copyFolder, type FolderCopy, putFolderBack } from "../folder_copy.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster } from "../queues/fixture.ts";
import { Copy, hosting, note } from "../sessions/history_fixture.ts";
import { account, Bank, numbered, once, patient } from "./fixture.ts";
import { account as buyer, hostAccounts, mails } from "./shop.ts";

const orders = defineTable("order", { state: z.object({ n: z.int() }), shards: 4 });

const withoutWorker = { lost: true, lostNodes: ["w"] };

async function goBack(node: SimNode<Node>, snapshot: FolderCopy): Promise<void> {
  node.crash();
  await putFolderBack(node, snapshot);
  await node.start();
}

async function nextToken(node: SimNode<Node>): Promise<number> {
  await using lock = await node.value.lock("till", { wait: "60s" });
  return lock.epoch;
}

scenario("fencing tokens rise after a bootstrap", once, async (sim) => {
  const [, hub] = await cluster(sim, "a");
  for (let round = 0; round < 20; round++) await nextToken(hub);
  const before = await nextToken(hub);
  hub.crash();
  for (const name of (await raftFiles(hub)).keys()) await storeOf(hub).remove(name);
  await hub.start();
  await sim.run(1000);
  await changeGroup(hub.value, "bootstrap");
  assert.ok(await nextToken(hub) > before);
  const { entries } = await hub.value.get(coordination).read(floorRecord.table, floorRecord);
  assert.ok(decodeFloor(entries[0]?.value) > before, "the epochs of logs are raised too");
});

scenario("a snapshot from before a recovery is refused until the next", once, async (sim) => {
  const [user, hub] = await cluster(sim, "a");
  const snapshot = await copyFolder(hub);
  await changeGroup(hub.value, "recover");
  await sim.run(20_000);
  const before = await nextToken(user);
  await goBack(hub, snapshot);
  await sim.run(20_000);
  await assert.rejects(user.value.lock("till", { wait: "5s" }), { code: "no_quorum" });
  assert.match(user.value.health().reasons.join(), /lost acknowledged writes/);
  await changeGroup(hub.value, "recover");
  assert.ok(await nextToken(user) > before);
});

scenario("a consumer lists again after a recovery from a snapshot", once, async (sim) => {
  const copy = new Copy();
  const setUp = (node: Node) => {
    hosting(note)(node);
    copy.follow(node);
  };
  const bank = await Bank.start(sim, "a", { setUp });
  const [hub] = bank.hosts;
  await bank.node.session(note, "kept").set(1, patient);
  await sim.run(15_000);
  const snapshot = await copyFolder(hub);
  await bank.node.session(note, "kept").set(2);
  await bank.node.session(note, "lost").set(1);
  await sim.until(() => copy.rows.has("lost"), 30_000);
  await goBack(hub, snapshot);
  await sim.run(20_000);
  await changeGroup(hub.value, "recover");
  await sim.run(40_000);
  assert.deepEqual(copy.values, { kept: 1 });

  const { listings } = copy;
  await sim.restart("a");
  await sim.run(40_000);
  assert.equal(copy.listings, listings);
});

/** Returns the numbers and values of a session's next events. */
async function eventsOf(bank: Bank, key: string, after: number, count: number) {
  const events: [sequence: number, value: number][] = [];
  for await (const { sequence, value } of bank.session(key).subscribe({ after })) {
    events.push([sequence, value]);
    if (events.length === count) break;
  }
  return events;
}

scenario("event numbers do not repeat after a recovery from a snapshot", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const [hub] = bank.hosts;
  for (const event of [10, 20]) await bank.session("ada").announce(event, patient);
  await sim.run(2000);
  const snapshot = await copyFolder(hub);
  for (const key of ["ada", "bob"]) await bank.session(key).announce(30);
  await goBack(hub, snapshot);
  await changeGroup(hub.value, "recover");
  await sim.run(5000);
  for (const key of ["ada", "ada", "bob"]) await bank.session(key).announce(40, patient);

  const [kept, first, second] = await eventsOf(bank, "ada", 1, 3);
  assert.deepEqual(kept, [2, 20]);
  assert.ok(first[0] > 3);
  assert.deepEqual(second, [first[0] + 1, 40]);
  await assert.rejects(eventsOf(bank, "ada", 3, 1), { code: "not_found" });
  const [[ofNewSession]] = await eventsOf(bank, "bob", 0, 1);
  assert.ok(ofNewSession > 1);
});

scenario(
  "a transaction publishes to sessions with many events after a recovery",
  once,
  async (sim) => {
    const room = defineSession("room", {
      version: 1,
      shards: 1,
      state: z.int(),
      events: z.string(),
      methods: { say: { input: z.int(), output: z.void() } },
    });
    const { node } = await Bank.start(sim, "a");
    node.host(room, { create: () => 0, say: (bytes, { publish }) => publish("x".repeat(bytes)) });
    const keys = numbered(4);
    for (const key of keys) {
      for (let round = 0; round < 16; round++) await node.session(room, key).say(60_000, patient);
    }
    await changeGroup(node, "recover");
    await sim.run(20_000);
    await node.transaction(async (tx) => {
      for (const key of keys) for (const bytes of [0, 1]) await tx.session(room, key).say(bytes);
    });

    const events = node.session(room, keys[3]).subscribe({ after: 15 })[Symbol.asyncIterator]();
    assert.equal((await events.next()).value.sequence, 16);
    const { sequence } = (await events.next()).value;
    assert.ok(sequence > 17);
    assert.deepEqual((await events.next()).value, { sequence: sequence + 1, value: "x" });
    await events.return!();
  },
);

scenario("a shard from a snapshot loses no job that it sends afterwards", once, async (sim) => {
  const sent: unknown[] = [];
  const cluster = await Cluster.start(sim, "a", (node) => node.work(mails, (it) => sent.push(it)));
  const worker = await cluster.add("w", hostAccounts);
  const order = async (id: number) => {
    await cluster.node.session(buyer, "ada").order(id, patient);
    await sim.run(10_000);
  };
  await order(1);
  const snapshot = await copyFolder(worker);
  for (const id of [2, 3]) await order(id);
  await goBack(worker, snapshot);
  await changeGroup(cluster.node, "recover");
  for (const id of [4, 5, 6]) await order(id);
  assert.deepEqual(sent, [1, 2, 3, 4, 5, 6]);
});

scenario("the outbox of a snapshot repeats no message", once, async (sim) => {
  const payment = defineMessage("custom.payment", z.int());
  const bank = await Bank.start(sim, "a");
  const worker = await bank.add("w", "rhizomorph");
  const pay = (id: number) => worker.value.send("a", payment, id, { reliability: "guaranteed" });
  await sim.run(2000);
  const booked: number[] = [];
  bank.node.handle(payment, (id) => void booked.push(id));
  const cut = sim.partition(["a"], ["w"]);
  await pay(1);
  const snapshot = await copyFolder(worker);
  cut[Symbol.dispose]();
  for (const id of [2, 3]) {
    await pay(id);
    await sim.until(() => booked.includes(id), 60_000);
    await sim.run(1000);
    await sim.restart("w");
  }
  await goBack(worker, snapshot);
  await pay(4);
  await sim.until(() => booked.includes(4), 60_000);
  assert.deepEqual(booked, [1, 2, 3, 4]);
});

/** A full node with accounts and a store, workers with orders, and a backup that is outdated. */
async function shopWithBackup(sim: Simulation, workers: string) {
  const setUp = (node: Node) => void (workers.includes(node.id) && node.host(orders));
  const bank = await Bank.start(sim, "a", { setUp });
  for (const name of workers.replace("a", "")) await bank.add(name, "rhizomorph");
  await sim.run(30_000);
  const keys = numbered(8);
  const setAll = async (n: number) => {
    for (const key of keys) await bank.node.table(orders).put(key, { n }, patient);
    await bank.node.store("settings", z.int()).set("n", n);
    await bank.session("ada").add(1, patient);
  };
  await setAll(1);
  const file = await bank.backUp();
  await setAll(2);
  const values = async () => ({
    orders: [...new Set((await bank.node.table(orders).getMany(keys, patient)).map((it) => it?.n))],
    setting: await bank.node.store("settings", z.int()).get("n"),
    balance: (await bank.balances()).ada,
  });
  return { bank, file, values };
}

scenario("a restore of what was lost leaves the rest alone", once, async (sim) => {
  const { bank, file, values } = await shopWithBackup(sim, "w");
  assert.deepEqual((await bank.restore(file, { lost: true })).replaced, []);
  assert.deepEqual(await values(), { orders: [2], setting: 2, balance: 2 });

  sim.crash("w");
  await assert.rejects(bank.restore(file, withoutWorker), { code: "not_found" });
  bank.node.host(orders);
  const { replaced, unavailable } = await bank.restore(file, withoutWorker);
  assert.deepEqual(unavailable, []);
  assert.deepEqual(replaced, [{ kind: "sessions", name: "order" }]);
  assert.deepEqual(await values(), { orders: [1], setting: 2, balance: 2 });
  await assert.rejects(bank.restore(file, { lost: true, overwrite: true }), /cannot go with/);
});

scenario("a lost type never answers as empty while it is restored", once, async (sim) => {
  const { bank, file, values } = await shopWithBackup(sim, "w");
  sim.crash("w");
  bank.node.host(orders);
  // The restore is interrupted when it has given up the lost copies, before it closes the new ones.
  const log = bank.node.get(replicationLog);
  const { acceptLoss } = log;
  log.acceptLoss = async (name) => {
    await acceptLoss.call(log, name);
    throw new Error("interrupted");
  };
  await assert.rejects(bank.restore(file, withoutWorker), /interrupted/);
  log.acceptLoss = acceptLoss;

  await sim.run(10_000);
  const [key] = numbered(1);
  const table = bank.node.table(orders);
  await assert.rejects(table.get(key), /is being restored/);
  await assert.rejects(table.put(key, { n: 3 }), /is being restored/);
  await bank.restore(file, { lost: true });
  assert.deepEqual(await values(), { orders: [1], setting: 2, balance: 2 });
});

scenario("shards that wait for a lost node continue from their copies", once, async (sim) => {
  const { bank, file, values } = await shopWithBackup(sim, "aw");
  sim.crash("w");
  await changeGroup(bank.node, "recover");
  await sim.run(20_000);
  assert.deepEqual((await bank.restore(file, { lost: true })).unavailable, ["order"]);
  const { replaced, warnings, unavailable } = await bank.restore(file, withoutWorker);
  assert.deepEqual([replaced, unavailable], [[], []]);
  assert.match(warnings!.join(), /"order" continues from its surviving copies/);
  assert.deepEqual(await values(), { orders: [2], setting: 2, balance: 2 });
});

extendedScenario("a type that has lost only some shards is not rolled back", once, async (sim) => {
  const { bank, file } = await shopWithBackup(sim, "uvwxyz");
  const logs = await bank.node.get(replicationLog).status();
  const lostNodes = logs.find((it) => it.name === "order")!.shards[0].copies.map((it) => it.node);
  for (const node of lostNodes) sim.crash(node);
  const { replaced, warnings } = await bank.restore(file, { lost: true, lostNodes });
  assert.deepEqual(replaced, []);
  assert.match(warnings!.join(), /shards of "order" stay unavailable.*--type order --overwrite/);
});

scenario("a restore of the stores leaves the types alone", once, async (sim) => {
  const { bank, file, values } = await shopWithBackup(sim, "w");
  await assert.rejects(bank.restore(file, { stores: true }), { code: "already_exists" });
  const { leftAlone } = await bank.restore(file, { stores: true, overwrite: true });
  assert.ok(leftAlone!.some((it) => it.name === account.name));
  assert.deepEqual(await values(), { orders: [2], setting: 1, balance: 2 });
});
