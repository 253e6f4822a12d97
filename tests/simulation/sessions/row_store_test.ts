// The stored rows of sessions: their conversion, slow reads, and new copies of large shards.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { forEachConcurrently } from "../../../core/kit/concurrency.ts";
import { defineSession } from "../../../mod.ts";
import { ShardDatabase } from "../../../plugins/data/shards/store/database/database.ts";
import {
  encodeFormat,
  formatRecord,
  upgrade,
} from "../../../plugins/shared/node/cluster_format.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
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
async function start(sim: Simulation, names: string, format?: number) {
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
  if (format !== undefined) {
    const record = { ...formatRecord, value: encodeFormat(format) };
    await nodes[0].value.get(coordination).commit({ then: [record] });
  }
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
  return { nodes, user, host, write, writeAll };
}

const fileOf = (node) => node.value.get(databases).files.get("sessions.db");
const versionOf = (node) => fileOf(node).prepare("PRAGMA user_version").get().user_version;
const countOf = (node, table) => fileOf(node).prepare(`SELECT count(*) n FROM ${table}`).get().n;
const isConverted = (node) => versionOf(node) === 2 && countOf(node, "rows") === 0;

async function beforeFinalize(sim: Simulation) {
  const world = await start(sim, "abc", 4);
  await world.writeAll(200, 10_000);
  // A graceful stop stores a checkpoint.
  for (const node of world.nodes) {
    await node.stop();
    await node.start();
    await assertHeals(sim, world.nodes);
  }
  assert.deepEqual(world.nodes.map(versionOf), [1, 1, 1]);
  assert.ok(world.nodes.every((it) => countOf(it, "rows") > 150));
  return world;
}

scenario("a conversion survives crashes while it serves", { ...once, seeds: 3 }, async (sim) => {
  const { nodes, write, writeAll } = await beforeFinalize(sim);
  let isOver = false;
  const load = (async () => {
    while (!isOver) await write(sim.random.below(200), 10_000);
  })();
  await nodes[0].value.get(upgrade).finalize();
  const victim = sim.random.pick(nodes);
  while (versionOf(victim) === 1) await sim.run(5);
  for (let crashes = 0; crashes < 3; crashes++) {
    await sim.run(sim.random.float() * 60);
    victim.crash();
    await victim.start();
  }
  await sim.until(() => nodes.every(isConverted), 60_000);
  isOver = true;
  await load;
  for (const node of nodes) node.crash();
  for (const node of nodes) await node.start();
  await assertHeals(sim, nodes);
  await writeAll(200, 1);
  assert.ok(!sim.logs.some((it) => /damaged/.test(it.message)));
});

scenario("an idle host converts, and waits while its disk is full", once, async (sim) => {
  const { nodes, writeAll } = await beforeFinalize(sim);
  const [full] = nodes;
  const { page_count: pages } = fileOf(full).prepare("PRAGMA page_count").get();
  fileOf(full).exec(`PRAGMA max_page_count = ${pages + 200}`);
  await full.value.get(upgrade).finalize();
  await sim.run(30_000);
  assert.deepEqual(nodes.map(isConverted), [false, true, true]);
  assert.match(full.value.health().reasons.join(), /is not converted yet: .*disk is full/);
  assert.equal(countOf(full, "blocks"), 0);
  fileOf(full).exec("PRAGMA max_page_count = 1000000");
  await assertHeals(sim, nodes);
  await sim.until(() => isConverted(full), 60_000);
  await writeAll(200, 1);
});

scenario("a conversion waits until its shard fits beside the reserve", once, async (sim) => {
  const { nodes, writeAll } = await beforeFinalize(sim);
  const [tight] = nodes;
  tight.disk.freeBytes = tight.value.get(databases).reserveBytes() + 1e6;
  await tight.value.get(upgrade).finalize();
  await sim.run(15_000);
  assert.deepEqual(nodes.map(isConverted), [false, true, true]);
  assert.match(tight.value.health().reasons.join(), /waits for 2 MB more free disk space/);
  assert.equal(countOf(tight, "blocks"), 0);
  tight.disk.freeBytes += 2e6;
  await sim.until(() => isConverted(tight), 60_000);
  await writeAll(200, 1);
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

scenario("a copy finishes although more is written meanwhile than it has", once, async (sim) => {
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
});
