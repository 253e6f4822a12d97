// The stored rows of sessions: their conversion, slow reads, and new copies of large shards.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { forEachConcurrently } from "../../../core/kit/concurrency.ts";
import { defineSession } from "../../../mod.ts";
import { ShardDatabase } from "../../../plugins/data/shards/store/database/database.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { flattenTrees } from "../shards/old_layouts.ts";
import { once, patient } from "./fixture.ts";

const page = defineSession("page", {
  version: 1,
  shards: 1,
  state: z.object({ count: z.int(), text: z.string() }),
  methods: { write: { input: z.int(), output: z.int() } },
});
const handlers = {
  create: () => ({ count: 0, text: "" }),
  write(bytes, { state }) {
    state.text = `${state.count % 10}`.repeat(bytes);
    return ++state.count;
  },
};

/** Three voters, of which those in `hosting` host pages whenever they start. */
async function start(sim: Simulation, names: string) {
  const hosting = new Set<string>();
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const nodes = [];
  for (const name of "abc") {
    nodes.push(
      await sim.node(name, async (host, context) => {
        const node = await simulatedNode({ plugins })(host, context);
        if (hosting.has(name)) node.host(page, handlers);
        return node;
      }),
    );
  }
  const user = await sim.node("user", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  await sim.run(15_000);
  const host = (name: string) => {
    hosting.add(name);
    nodes.find((it) => it.name === name).value.host(page, handlers);
  };
  [...names].forEach(host);
  const counts = new Map<number, number>();
  /** Fails if an earlier write was lost or repeated. */
  const write = async (key: number, bytes: number) => {
    const expected = (counts.get(key) ?? 0) + 1;
    counts.set(key, expected);
    assert.equal(await user.value.session(page, `${key}`).write(bytes, patient), expected);
  };
  const writeAll = (keys: number, bytes: number) =>
    forEachConcurrently([...Array(keys).keys()], 16, (key) => write(key, bytes));
  return { nodes, user, host, hosting, write, writeAll };
}

const countOf = (file, table) => file.prepare(`SELECT count(*) n FROM ${table}`).get().n;

/** The only host is down, and has its rows in the plain table. So any loss shows. */
async function withPlainTable(sim: Simulation) {
  const world = await start(sim, "a");
  const [host] = world.nodes;
  const { files } = host.value.get(databases);
  const file = () => files.get("sessions.db");
  const reserveBytes = host.value.get(databases).reserveBytes();
  await world.writeAll(200, 10_000);
  await host.stop(); // It stores a checkpoint.
  flattenTrees(file());
  file().exec("VACUUM");
  assert.equal(countOf(file(), "rows"), 200);
  const reports = (pattern: RegExp) =>
    sim.until(() => pattern.test(host.value.health().reasons.join()), 30_000);
  const assertConverted = async () => {
    await world.writeAll(200, 1);
    assert.equal(countOf(file(), "rows"), 0);
    assert.doesNotMatch(host.value.health().reasons.join(), /convert|damaged/);
  };
  return { ...world, host, file, reserveBytes, reports, assertConverted };
}

extendedScenario(
  "a host converts its rows before it serves, through crashes",
  once,
  async (sim) => {
    const { host, file, assertConverted } = await withPlainTable(sim);
    let crashes = 0;
    for (; countOf(file(), "rows") > 0; crashes++) {
      await host.start();
      await sim.run(crashes);
      host.crash();
    }
    assert.ok(crashes > 3, `${crashes} crashes`);
    await host.start();
    await assertConverted();
    assert.ok(!sim.logs.some((it) => /damaged/.test(it.message)));
  },
);

extendedScenario("a host that stops does not wait for its conversion", once, async (sim) => {
  const { host, file, assertConverted } = await withPlainTable(sim);
  const { write } = ShardDatabase.prototype;
  ShardDatabase.prototype.write = async function (batches) {
    await sim.run(10_000);
    return await write.call(this, batches);
  };
  try {
    await host.start();
    await sim.run(5000);
    assert.doesNotMatch(host.value.health().reasons.join(), /cannot be opened|not converted/);
    await host.stop();
  } finally {
    ShardDatabase.prototype.write = write;
  }
  assert.equal(countOf(file(), "rows"), 200);
  await host.start();
  await assertConverted();
});

extendedScenario("whenReady outlasts a long conversion, which health names", once, async (sim) => {
  const { host, hosting, reports, assertConverted } = await withPlainTable(sim);
  const { write } = ShardDatabase.prototype;
  ShardDatabase.prototype.write = async function (batches) {
    await sim.run(10_000);
    return await write.call(this, batches);
  };
  try {
    hosting.clear();
    await host.start();
    const sinceMs = sim.now;
    const hosted = host.value.host(page, handlers);
    const converting = /sessions.db is being converted: 1 shard is left/;
    await assert.rejects(hosted.whenReady({ timeout: "15s" }), converting);
    await reports(converting);
    await hosted.whenReady();
    assert.ok(sim.now - sinceMs > 45_000);
  } finally {
    ShardDatabase.prototype.write = write;
  }
  await assertConverted();
});

scenario("a damaged table is salvaged, and the journal restores its shard", once, async (sim) => {
  const { host, file, assertConverted } = await withPlainTable(sim);
  file().exec(`UPDATE rows SET value = x'00' WHERE key = '"77"'`);
  await host.start();
  await assertConverted();
  const repairs = sim.logs.filter((it) => /Replaced the damaged/.test(it.message));
  assert.deepEqual(repairs.map((it) => it.fields.shards), [["page/0"]]);
});

scenario("a conversion waits while the disk is full, and the host can stop", once, async (sim) => {
  const { host, file, reports, assertConverted } = await withPlainTable(sim);
  const { page_count: pages } = file().prepare("PRAGMA page_count").get();
  file().exec(`PRAGMA max_page_count = ${pages + 200}`);
  await host.start();
  await reports(/is not converted yet: .*disk is full/);
  assert.equal(countOf(file(), "blocks"), 0);
  await host.stop();
  await host.start();
  await reports(/is not converted yet/);
  file().exec("PRAGMA max_page_count = 1000000");
  await assertConverted();
});

scenario("a conversion waits until its shard fits beside the reserve", once, async (sim) => {
  const { host, user, file, reserveBytes, reports, assertConverted } = await withPlainTable(sim);
  host.disk.freeBytes = reserveBytes + 1e6;
  await host.start();
  await reports(/waits for 2 MB more free disk space/);
  assert.equal(countOf(file(), "blocks"), 0);
  await assert.rejects(user.value.session(page, "0").write(1, { timeout: 2000 }));
  host.disk.freeBytes += 2e6;
  await assertConverted();
});

scenario("a slow read holds up only its key, whose calls keep their order", once, async (sim) => {
  const { nodes, write, writeAll } = await start(sim, "a");
  await writeAll(10, 10);
  await nodes[0].stop();
  await nodes[0].start();
  await write(0, 10);
  const { read } = ShardDatabase.prototype;
  ShardDatabase.prototype.read = async function (...query) {
    await sim.run(1000);
    return await read.apply(this, query);
  };
  try {
    const sinceMs = sim.now;
    const cold = Promise.all(Array.from({ length: 20 }, () => write(1, 10)));
    await write(0, 10);
    assert.ok(sim.now - sinceMs < 100);
    await cold;
    assert.ok(sim.now - sinceMs >= 1000);
  } finally {
    ShardDatabase.prototype.read = read;
  }
});

extendedScenario(
  "a copy finishes although more is written meanwhile than it has",
  once,
  async (sim) => {
    const { nodes, user, host, write, writeAll } = await start(sim, "ab");
    await writeAll(160, 250_000);
    for (const other of "ab") {
      sim.link(other, "c", { delay: { kind: "uniform", minMs: 100, maxMs: 101 } });
    }
    const copies = async () =>
      (await user.value.get(replicationLog).status())[0].shards[0].copies.length;
    host("c");
    // A chunk takes a round trip, in which twice as much is written.
    for (let round = 0; await copies() < 3; round++) {
      assert.ok(round < 120, "the copy has started again");
      await Promise.all([sim.run(200), ...[0, 1, 2, 3, 4, 5].map((key) => write(key, 250_000))]);
    }
    for (const node of nodes.slice(0, 2)) {
      await node.stop();
      await node.start();
      await assertHeals(sim, nodes);
    }
    await writeAll(160, 1);
  },
);
