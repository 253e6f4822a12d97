// Partitioned types, and the queries that ask one shard.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../core/contracts/backups.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { services } from "../../../core/contracts/services.ts";
import { upgrade } from "../../../plugins/shared/node/cluster_format.ts";
import { defineSession } from "../../../mod.ts";
import {
  hostTickets,
  messagesDuring,
  messagesOf,
  narrowQueries,
  ticketOf,
} from "../../harness/message_counts.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, byOwner, item, Items } from "../indexes/fixture.ts";
import { once, patient } from "./fixture.ts";
import { ProgramCluster } from "./program.ts";

const ticket = ticketOf(true, 8);
const plain = ticketOf(false, 8);
const open = { isOpen: true };
const keysOf = (items) => items.map((it) => it.key);
const start = (sim, names, type = ticket) =>
  ProgramCluster.start(sim, names, (node) => hostTickets(node, type));

async function fill(node, keys: string[], type = ticket) {
  for (const [at, key] of keys.entries()) await node.session(type, key).open(at, patient);
}

extendedScenario(
  "a partition has only its own keys, also among others in its shard",
  once,
  async (sim) => {
    const type = ticketOf(true, 1);
    const node = (await start(sim, "a", type)).node("a");
    const own = ["a/", "a/1", "a/b/c", ...Array.from({ length: 300 }, (_, at) => `a/x${100 + at}`)];
    const others = ["a", "a0", "a./1", "a0/1", 'a"/1', "ab/1", "/a"];
    await fill(node, [...own, ...others], type);
    const all = node.sessions(type);
    const partition = all.partition("a");
    assert.deepEqual(keysOf(await Array.fromAsync(partition.list())), own);
    assert.deepEqual(keysOf(await Array.fromAsync(partition.list({ prefix: "a/b" }))), ["a/b/c"]);
    assert.equal(await partition.count(), own.length);
    assert.equal(await all.partition('a"').count(), 1);
    const query = partition.index("byState", open);
    const { next } = await query.page({ limit: 2 });
    assert.deepEqual(keysOf((await query.page({ after: next, limit: 1000 })).items), own.slice(2));
    await node.session(type, "a/1").open(999);
    assert.equal((await query.first({ order: "desc" })).key, "a/1");
    assert.equal(await query.count(), own.length);
    assert.equal(await all.index("byState", open).count(), own.length + others.length);
    assert.equal(await all.partition("ab").index("byNumber", { number: 999 }).first(), undefined);
    assert.throws(() => all.partition("a/"), { code: "invalid_argument" });
    await assert.rejects(partition.list({ prefix: "b" }).next(), /must start with "a\/"/);
  },
);

extendedScenario(
  "queries of a partition take few messages, and follow a failover",
  once,
  async (sim) => {
    const cluster = await start(sim, "abcde");
    const owner = cluster.ownerOf("ticket", "acme/1");
    const node = cluster.node(owner === "a" ? "b" : "a");
    await fill(node, ["acme/1", "acme/2", "bolt/1", "core/1"]);
    await assert.rejects(node.session(ticket, "dune/1").open(2), { code: "unique_violation" });
    for (const [what, run] of Object.entries(narrowQueries(node, ticket, "acme"))) {
      const count = await messagesOf(sim, run);
      assert.ok(count <= 6, `${what}: ${count}`);
    }
    // Background traffic may fall into one sample. Each node starts its first live query.
    const watchOn = (it) => it.sessions(ticket).partition("acme").index("byState", open).watch();
    const counts = [];
    for (const name of [..."abcde"].filter((it) => it !== owner)) {
      const first = watchOn(cluster.node(name));
      await sim.run(7);
      counts.push(await messagesDuring(() => first.next()));
      await first.return();
    }
    assert.ok(Math.min(...counts) <= 8, `${counts}`);
    const pages = watchOn(node);
    await pages.next();
    await node.transaction(async (tx) => {
      await tx.session(ticket, "acme/1").open(10);
      await tx.session(ticket, "bolt/1").open(11);
    });
    assert.deepEqual(keysOf((await pages.next()).value), ["acme/2", "acme/1"]);
    const next = pages.next();
    cluster.nodes.get(owner).crash();
    await node.get(services).call("ticket", "open", 12, { ...patient, key: "acme/3" });
    assert.deepEqual(keysOf((await next).value), ["acme/2", "acme/1", "acme/3"]);
    await pages.return();
  },
);

extendedScenario(
  "a shard that is down delays no live query of another partition",
  once,
  async (sim) => {
    const plugins = { "replication-log": { copies: 1 } };
    const type = defineSession("ticket", {
      version: 1,
      shards: 4,
      partitioned: true,
      state: z.object({ isOpen: z.boolean() }),
      methods: { open: { input: z.int(), output: z.void() } },
      indexes: { byState: { on: ["isOpen"] } },
    });
    const program = (node) =>
      node.host(type, {
        create: () => ({ isOpen: false }),
        open: (_, { state }) => void (state.isOpen = true),
      });
    const cluster = await ProgramCluster.start(sim, "abcde", program, "de", plugins);
    await cluster.node("a").sessions(type).count();
    const partitionOn = (owner) =>
      [..."klmnopqrstuvwxyz"].find((it) => cluster.ownerOf("ticket", `${it}/1`) === owner);
    const watch = (partition) =>
      cluster.node("a").sessions(type).partition(partition).index("byState", open).watch();
    const other = partitionOn("d");
    const watches = [watch(other), watch(partitionOn("e"))];
    for (const pages of watches) await pages.next();
    cluster.nodes.get("e").crash();
    await sim.run(3000);
    cluster.nodes.get("d").crash();
    await cluster.nodes.get("d").start();
    await fill(cluster.node("a"), [`${other}/1`], type);
    const page = await Promise.race([watches[0].next(), sim.run(3000)]);
    assert.deepEqual(keysOf(page.value), [`${other}/1`]);
    for (const pages of watches) await pages.return();
  },
);

scenario("a type is partitioned by a restore, and not by a deploy", once, async (sim) => {
  const cluster = await start(sim, "a", plain);
  const node = cluster.node("a");
  await fill(node, ["acme/1", "acme/2", "acme/3", "bolt/1"], plain);
  const query = node.sessions(ticket).partition("acme").index("byState", open);
  assert.throws(() => node.sessions(plain).partition("acme"), /partitioned: true/);
  await assert.rejects(query.count(), /created without partitions/);
  const file = await Array.fromAsync(node.get(backups).take());
  await cluster.hosted.get("a")[Symbol.asyncDispose]();
  {
    await using refused = hostTickets(node, ticket);
    await assert.rejects(refused.whenReady({ timeout: "3s" }), /but was created with false/);
  }
  await node.get(replicationLog).drop("ticket");
  await hostTickets(node, ticket).whenReady();
  await node.get(backups).restore(() => file, { types: ["ticket"] });
  assert.equal(await query.count(), 3);
  // Other features read the records of its shards too.
  assert.deepEqual(await node.get(upgrade).blockers(), []);
  const second = await Array.fromAsync(node.get(backups).take());
  await node.session(ticket, "acme/4").open(9);
  await node.get(backups).restore(() => second, { overwrite: true });
  assert.equal(await query.count(), 3);
});

for (const partitioned of [true, false]) {
  scenario(`a restore places all data again for partitioned: ${partitioned}`, once, async (sim) => {
    const typeOf = (partitioned) => item({ byOwner, byEmail }, { partitioned });
    const keys = ["a", "a/1", "a/2", "a/3", "b/1", "b/2/x"];
    const items = await Items.start(sim, "a", typeOf(!partitioned));
    const create = (key) =>
      items.session(key).set({ email: key, rank: 0 }, { idempotencyKey: "i" });
    for (const key of keys) {
      await create(key);
      await items.set(key, { rank: 1 });
      await items.session(key).setLater({ fields: { owner: "ada" }, after: 10_000 });
    }
    const file = await items.backUp();
    await items.hosts.pop().stop();
    items.definition = typeOf(partitioned);
    items.hosts.push(await items.add("b", "sclerotia"));
    await sim.run(2000);
    await items.restore(file);
    await sim.run(10_000);
    for (const key of keys) {
      await create(key);
      assert.deepEqual(await items.session(key).get(), { email: key, rank: 1, owner: "ada" });
      await assert.rejects(items.set("c/1", { email: key }), { code: "unique_violation" });
    }
    assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keys);
    assert.deepEqual(await items.check("byEmail"), []);
  });
}

scenario("an operator queries one partition", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }, { partitioned: true, shards: 2 }));
  for (const key of ["a/1", "a/2", "b/1", "c/1", "d/1"]) {
    await items.set(key, { owner: 1, rank: 1 });
  }
  const ask = (route, partition) =>
    items.admin("GET", `/byOwner/${route}?where={"owner":1}&partition=${partition}`);
  assert.deepEqual(await ask("count", "a"), { count: 2 });
  assert.deepEqual(keysOf((await ask("sessions", "a")).sessions), ["a/1", "a/2"]);
  await assert.rejects(ask("count", "a/"), /before its first/);
});
