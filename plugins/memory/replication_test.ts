import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { type Primary, type Replica, replication } from "../../core/contracts/memory.ts";
import { maintenance } from "../../core/contracts/node.ts";
import { metricFamilies } from "../../core/contracts/telemetry.ts";
import { capability, definePlugin, live } from "../../core/kernel/plugin.ts";
import type { Node, NodeEvent } from "../../mod.ts";
import { createTestCluster } from "../../testing.ts";

const bytes = 64 * 4096;
const policy = { allow: [{ types: ["rhizomorph"], hold: ["*"] }] };

/** One full node, which decides, and rhizomorphs. It has no room for regions unless it is alone. */
const clusterOf = (size: number, config: object = {}) =>
  createTestCluster(size, {
    node: (index) => ({
      log: () => {},
      node: { type: index === 0 ? "sclerotia" : "rhizomorph" },
      plugins: {
        policy,
        replication: { ...config, ...(index === 0 && size > 1 && { maxRegionBytes: 0 }) },
      },
    }),
  });

/** The next event of a type, from this call on. */
async function next(node: Node, type: NodeEvent["type"]): Promise<NodeEvent> {
  for await (const event of node.events()) if (event.type === type) return event;
  throw new Error(`${node.id} stopped before ${type}`);
}

const aborted = (signal: AbortSignal) =>
  new Promise((end) => signal.aborted ? end(0) : signal.addEventListener("abort", end));

for (const tracking of ["auto", "comparison"]) {
  Deno.test(`a region goes on elsewhere from its last commit (tracking: ${tracking})`, async () => {
    await using cluster = await clusterOf(3, { tracking });
    const [, a, b] = cluster.nodes;
    const region = await a.memory("orders", { bytes });
    region.bytes.set([1, 2, 3], 4095);
    const committing = region.commit();
    region.bytes[4095] = 9; // Too late for it.
    const first = await committing;
    assert.deepEqual([first.pages, first.backup], [2, b.id]);
    await cluster.remove(a);
    assert.equal(region.signal.reason.code, "closed");
    await using heir = await b.memory("orders", { bytes, requireBackup: false });
    assert.deepEqual([...heir.bytes.subarray(4094, 4099)], [0, 1, 2, 3, 0]);
    assert.ok(heir.epoch > region.epoch);
    assert.ok((await heir.commit()).checkpoint > first.checkpoint);
  });
}

Deno.test("a closed region moves to whoever opens it, and has a backup all the while", async () => {
  await using cluster = await clusterOf(4);
  let before: Node | undefined;
  for (const [turn, index] of [1, 2, 3, 1, 3, 1].entries()) {
    const node = cluster.nodes[index];
    await using region = await node.memory("orders", { bytes });
    assert.deepEqual([region.bytes[0], region.bytes[1]], [turn, 0]);
    if (before !== undefined) assert.equal(region.backup, before.id);
    region.bytes[0]++;
    await region.commit();
    region.bytes[1] = 1;
    before = node;
  }
});

Deno.test("a backup takes over and finds another though nobody has the region open", async () => {
  await using cluster = await clusterOf(4);
  const [, a, b, c] = cluster.nodes;
  const region = await a.memory("orders", { bytes, backup: b.id });
  region.bytes[7] = 7;
  await region.commit();
  await Promise.all([next(b, "memory_backed"), cluster.remove(a)]);
  await cluster.remove(b);
  await using last = await c.memory("orders", { bytes });
  assert.equal(last.bytes[7], 7);
});

Deno.test("a status has its paths under both names, and its JSON only under the old one", async () => {
  await using cluster = await clusterOf(3);
  const [observer, a] = cluster.nodes;
  await using region = await a.memory("orders", { bytes });
  await region.commit();
  for (const node of [observer, a]) {
    const [{ status }] = await node.get(replication).list();
    const channel = status!.channel!;
    assert.ok(channel.ways.length > 0);
    const json = JSON.parse(JSON.stringify(channel));
    assert.deepEqual(["ways" in json, "paths" in json], [true, false]);
  }
});

Deno.test("a standby becomes the backup, and gets the region at a failover", async () => {
  await using cluster = await clusterOf(4);
  const [decider, a, b, c] = cluster.nodes;
  const region = await a.memory("orders", { bytes, backup: b.id });
  region.bytes[0] = 1;
  await region.commit();
  const moved = next(a, "memory_backed");
  const standby = c.memory("orders", { bytes, wait: Infinity });
  await moved;
  assert.equal(region.backup, c.id);
  const busy = assert.rejects(async () => {
    while (true) await region.commit();
  }, { code: "lease_lost" });
  await Promise.all([decider.get(replication).failOver("orders"), busy]);
  region.bytes[0] = 2;
  await assert.rejects(region.commit(), { code: "lease_lost", message: /taken over by "node-4"/ });
  assert.equal((await standby).bytes[0], 1);
});

Deno.test("without a backup commits say so, or wait for one if it is required", async () => {
  await using cluster = await clusterOf(1);
  const [a] = cluster.nodes;
  const strict = await a.memory("strict", { bytes, requireBackup: true });
  const waiting = strict.commit();
  assert.equal((await (await a.memory("lax", { bytes })).commit()).backup, undefined);
  assert.match(a.health().reasons.join(), /"lax" has no backup \(there is no other node\)/);
  await cluster.add({
    node: { type: "rhizomorph" },
    plugins: { policy, replication: {} },
    log: () => {},
  });
  assert.equal((await waiting).backup, "node-2");
});

Deno.test("who has the only copy says so to a rolling restart, until there is a second", async () => {
  await using cluster = await clusterOf(2);
  const [decider, a] = cluster.nodes;
  const owed = async ({ id }: Node) => (await decider.get(maintenance).report(id)).owes;
  const region = await a.memory("orders", { bytes, requireBackup: true });
  assert.match(`${await owed(a)}`, /^to back up "orders"/);
  const b = await cluster.add({
    node: { type: "rhizomorph" },
    plugins: { policy, replication: {} },
    log() {},
  });
  await region.commit();
  assert.deepEqual([await owed(a), await owed(b)], [undefined, undefined]);
});

Deno.test("the metrics are those of the guide, and they and an event tell of a lost backup", async () => {
  const scraping = capability<() => Record<string, unknown>>("test.scraping");
  const use = definePlugin({
    name: "scraper",
    summary: "Reads the first value of each metric.",
    provides: scraping,
    needs: { all: live(metricFamilies) },
    config: z.strictObject({}),
    setup: ({ needs }) => () =>
      Object.fromEntries([...needs.all].map((it) => [it.name, [...it.read()][0]?.value])),
  });
  await using cluster = await clusterOf(2);
  const plugins = { policy, replication: {}, scraper: { use } };
  const node = await cluster.add({ node: { type: "rhizomorph" }, plugins, log() {} });
  const scrape = node.get(scraping);
  await (await node.memory("orders", { bytes, requireBackup: true })).commit();
  const page = await Deno.readTextFile(
    new URL("../../docs/operations/metrics.md", import.meta.url),
  );
  const names = (text: string) => new Set(text.match(/mycnet_memory_\w+/g));
  assert.deepEqual(names(JSON.stringify(scrape())), names(page));
  assert.equal(scrape().mycnet_memory_backed, 1);
  await Promise.all([next(node, "memory_alone"), cluster.remove(cluster.nodes[1])]);
  assert.equal(scrape().mycnet_memory_backed, 0);
});

Deno.test("a region whose copies are gone is not taken for a new one unasked", async () => {
  await using cluster = await clusterOf(2);
  const region = await cluster.nodes[1].memory("orders", { bytes });
  await cluster.remove(cluster.nodes[1]);
  const node = { id: "node-2", type: "rhizomorph" } as const;
  const again = await cluster.add({ node, plugins: { policy, replication: {} }, log: () => {} });
  await assert.rejects(again.memory("orders", { bytes }), { code: "memory_lost" });
  assert.ok((await again.memory("orders", { bytes, ifLost: "empty" })).epoch > region.epoch);
});

Deno.test("a removed region ends where it is open, and its room is free again", async () => {
  await using cluster = await clusterOf(3, { maxRegionBytes: bytes });
  const [decider, a, b] = cluster.nodes;
  const region = await a.memory("orders", { bytes });
  await region.commit();
  await decider.get(replication).remove("orders");
  await aborted(region.signal);
  assert.match(region.signal.reason.message, /"orders" was removed/);
  const other = await a.memory("other", { bytes, requireBackup: true });
  assert.equal((await other.commit()).backup, b.id);
});

Deno.test("what a stranger writes among the records hides no memory and blocks no name", async () => {
  await using cluster = await clusterOf(1);
  const [node] = cluster.nodes;
  const then = [0xc1, 7].map((it) => ({ table: "memory", key: `${it}`, value: Uint8Array.of(it) }));
  await node.get(coordination).commit({ if: [], then });
  assert.deepEqual(await node.get(replication).list(), []);
  await using _region = await node.memory("7", { bytes });
  assert.equal((await node.get(replication).list()).length, 1);
});

Deno.test("what is wrong with opening a region is said", async () => {
  await using cluster = await clusterOf(3);
  const [decider, a, b] = cluster.nodes;
  const fails = (node: Node, options: object, code: string, message: RegExp, name = "orders") =>
    assert.rejects(node.memory(name, { bytes, ...options }), { code, message });
  for (const odd of [0, -4096, 1000, 0.5, NaN, "1M", undefined]) {
    await fails(a, { bytes: odd }, "invalid_argument", /^bytes: .*multiple of 4096/);
  }
  await fails(a, { bytes: 2 ** 33 }, "invalid_argument", /at most 4 GiB/);
  await fails(a, {}, "invalid_argument", /^name:/, "");
  await fails(a, { commitEvery: "often" }, "invalid_argument", /^commitEvery:/);
  await fails(decider, {}, "overloaded", /"node-1" has only 0 available/);
  await using _region = await a.memory("orders", { bytes });
  await fails(a, {}, "lock_held", /already open on this node/);
  await fails(b, {}, "lock_held", /open on "node-2"/);
  await fails(b, { wait: 50 }, "lock_held", /open on "node-2"/);
  await fails(b, { bytes: 4096 }, "lock_held", /open on "node-2"/);
  await fails(await cluster.add({ log: () => {} }), {}, "plugin_missing", /replication/);
  const client = await cluster.add({
    node: { type: "hyphae" },
    plugins: { policy, replication: {} },
    log: () => {},
  });
  await fails(client, {}, "permission_denied", /hyphae/);
  const impatient = new AbortController();
  const waiting = b.memory("orders", { bytes, wait: Infinity, signal: impatient.signal });
  impatient.abort(new Error("enough"));
  await assert.rejects(waiting, /enough/);
});

Deno.test("a commit has all or nothing of what a Worker writes at once", async () => {
  await using cluster = await clusterOf(1);
  const [node] = cluster.nodes;
  const source = `
    import { writeRegion } from "${import.meta.resolve("../../core/kit/region_gate.ts")}";
    onmessage = ({ data: { shared, stop } }) => {
      for (let turn = 0; Atomics.load(stop, 0) === 0; turn++) {
        writeRegion(shared, (bytes) => bytes.fill(1 + turn % 255));
        if (turn === 0) postMessage("writing");
      }
    };`;
  const worker = new Worker(`data:text/javascript,${encodeURIComponent(source)}`, {
    type: "module",
  });
  using _worker = { [Symbol.dispose]: () => worker.terminate() };
  for (let round = 0; round < 20; round++) {
    await using region = await node.memory("orders", { bytes });
    assert.equal(new Set(region.bytes).size, 1);
    assert.equal(region.bytes[0] === 0, round === 0);
    const stop = new Int32Array(new SharedArrayBuffer(4));
    worker.postMessage({ shared: region.shared, stop });
    await new Promise((writing) => worker.onmessage = writing);
    await region.commit().finally(() => Atomics.store(stop, 0, 1));
  }
});

Deno.test("a Worker that does not pause fails a commit, and the next has its pages", async () => {
  await using cluster = await clusterOf(1);
  await using region = await cluster.nodes[0].memory("orders", { bytes });
  region.bytes[0] = region.shared.gate[0] = 1;
  await assert.rejects(region.commit(), { code: "timeout" });
  region.shared.gate[0] = 0;
  assert.equal((await region.commit()).pages, 1);
});

/** A replica of another kind, which notes what becomes of it. */
class Machine implements Replica {
  readonly bytes = new Uint8Array(bytes);
  readonly leading = Promise.withResolvers<Primary>();
  readonly disposed = Promise.withResolvers<void>();
  attachment: Uint8Array | undefined;
  applied = (_checkpoint: number, attachment: Uint8Array) => void (this.attachment = attachment);
  lead = (primary: Primary) => this.leading.resolve(primary);
  checkpointWanted = () =>
    void this.leading.promise.then((it) => it.checkpoint([])).catch(() => {});
  [Symbol.asyncDispose] = () => Promise.resolve(this.disposed.resolve());
}

Deno.test("a memory of another kind is handed over with its last attachment", async () => {
  await using cluster = await clusterOf(3);
  const [a, b, c] = cluster.nodes.map((it) => it.get(replication));
  const [first, second] = [new Machine(), new Machine()];
  const spec = { name: "web", kind: "machine", bytes };
  const primary = await a.create(spec, first);
  await assert.rejects(b.create(spec, second), { code: "already_exists" });
  await assert.rejects(primary.handOver(), { code: "unavailable" });
  await assert.rejects(primary.moveBackup("node-2"), /no plugin for memories of kind/);
  c.keep("machine", () => second);
  await primary.moveBackup("node-3");
  first.bytes[4096] = 5;
  await Promise.all([primary.checkpoint([1], Uint8Array.of(42)), primary.handOver()]);
  assert.equal((await second.leading.promise).epoch, primary.epoch + 1);
  assert.deepEqual([second.bytes[4096], second.attachment], [5, Uint8Array.of(42)]);
  await first.disposed.promise;
});

Deno.test("a backup that cannot apply a checkpoint is given up, and does not take over", async () => {
  await using cluster = await clusterOf(2);
  const [a, b] = cluster.nodes.map((it) => it.get(replication));
  const broken = new Machine();
  const spare = [broken];
  b.keep("machine", () => spare.pop() ?? assert.fail("none is left"));
  const primary = await a.create({ name: "web", kind: "machine", bytes }, new Machine());
  assert.equal(await primary.backed(), "node-2");
  broken.applied = () => assert.fail("the disk is full");
  await primary.checkpoint([0]);
  assert.equal(primary.backup, undefined);
  await broken.disposed.promise;
});
