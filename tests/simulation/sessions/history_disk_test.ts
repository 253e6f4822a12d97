// A history on a disk that is short of space.
import assert from "node:assert/strict";
import { statedReason } from "../../../core/kit/error_reason.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { Copy, entriesOf, healthOf, hosting, typeWith } from "./history_fixture.ts";
import { ProgramCluster } from "./program.ts";

const text = "x".repeat(20_000);

async function start(sim, parts = {}) {
  const type = typeWith({ history: "7d", ...parts });
  const cluster = await ProgramCluster.start(sim, "a", hosting(type));
  const node = cluster.node("a");
  const write = (prefix, length) =>
    node.sessions(type).importMany(
      Array.from({ length }, (_, n) => ({ key: `${prefix}${n}`, state: { n, text } })),
    );
  async function setFree(bytes) {
    cluster.nodes.get("a").disk.freeBytes = bytes;
    await sim.run(1000);
  }
  const { open } = node.get(shardRuntime);
  const shards = await open("note");
  return { type, node, write, setFree, shards };
}

scenario("below the reserve, no deletion grows a history", once, async (sim) => {
  const { type, node, write, setFree, shards } = await start(sim, { expireAfter: "5m" });
  const notes = node.sessions(type);
  await write("k", 100);
  await setFree(1e8);
  assert.match(await healthOf(node), /takes about [23] MB .*trim-history note/);
  const isRefusal = (error) =>
    statedReason(error) === "disk_short" && /trim-history/.test(error.message);
  await assert.rejects(node.session(type, "k0").remove(false), isRefusal);
  await assert.rejects(notes.deleteMany({ prefix: "k" }, { timeout: "2s" }), /trim-history/);
  const deletion = { id: "one", key: "k0", overwrite: true };
  await assert.rejects(shards.ask(shards.shardOf("k0"), "replace", deletion), /trim-history/);
  await sim.run(6 * 60_000);
  assert.equal(await notes.count(), 100);

  await notes.deleteMany({ prefix: "k1" }, { eraseHistory: true });
  assert.equal(await notes.count(), 89);
  await setFree(1e10);
  await sim.run(30_000);
  assert.equal(await notes.count(), 0);
});

scenario("a trim deletes only older changes, and names who misses them", once, async (sim) => {
  const { type, node, write, setFree, shards } = await start(sim);
  const copy = new Copy();
  const following = copy.follow(node, type);
  await sim.until(() => copy.listings === 1, 30_000);
  await following[Symbol.asyncDispose]();
  await write("old", 200);
  await sim.run(60_000);
  const before = Date.now();
  await sim.run(60_000);
  await write("new", 50);
  await setFree(1e8);

  const megabytesOf = (all) => Math.round(all.reduce((sum, it) => sum + it.bytes, 0) / 1e6);
  const size = async () => megabytesOf(await shards.askAll("historyStatus", null));
  const planned = await shards.askAll("trimHistory", { before, dryRun: true });
  assert.deepEqual([megabytesOf(planned), planned[0].consumers, await size()], [4, ["copy"], 5]);
  await shards.askAll("trimHistory", { before, dryRun: false });
  await sim.run(60_000);
  assert.equal(await size(), 1);
  assert.equal((await entriesOf(node, "old0", type)).length, 0);
  assert.equal((await entriesOf(node, "new0", type)).length, 1);

  copy.follow(node, type);
  await sim.until(() => copy.rows.size === 250, 60_000);
});

scenario("expiries that wait for room hold up no timer", once, async (sim) => {
  const { type, node, write, setFree } = await start(sim, { shards: 1, expireAfter: "1m" });
  await write("k", 200);
  await sim.run(55_000);
  await setFree(1e8);
  await sim.run(10_000);
  await node.session(type, "live").later(7);
  await sim.run(5000);
  const [live] = await Array.fromAsync(node.sessions(type).list({ prefix: "live" }));
  assert.equal(live.state.n, 7);
});
