// The journal that the logs of a host share, and the conversion of their older journals.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { decodeGroup } from "../../../plugins/shared/journal/group.ts";
import { simulate } from "../../../simulation.ts";
import { storeOf } from "../coordination/damage.ts";
import { damageJournal, journalsOf } from "../damaged_disk.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { options } from "./disk_faults.ts";
import { ManyLogs } from "./many_logs.ts";
import { splitJournal } from "./old_layouts.ts";

const once = { ...options, seeds: 1 };
const logs = ["busy", "quiet"];
/** About the time of one operation on a simulated disk. */
const stepMs = 3;
const isShared = (file: string) => /^shards-\d+\.journal$/.test(file);

async function assertShort(world: ManyLogs): Promise<void> {
  const segments = await journalsOf(world.nodes.x);
  assert.ok(segments.length <= 6 && segments[0] !== "shards-00000001.journal", `${segments}`);
}

async function powerCycle({ nodes: { x } }: ManyLogs): Promise<void> {
  x.crash({ loseUnsynced: true });
  await x.start();
}

extendedScenario("an idle log holds no segment", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs });
  await world.append("quiet");
  await sim.run(10_000);
  await world.fill("busy", 9);
  await assertShort(world);
  await powerCycle(world);
  await world.assertIntact();
});

for (const segments of [0, 2, 10]) {
  scenario(`a log that is not hosted for ${segments} segments loses nothing`, once, async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs });
    for (const isCrash of [true, false]) {
      await world.append("quiet");
      world.unstorable.add("quiet"); // So only the journal has the value.
      if (isCrash) {
        world.wanted.delete("quiet");
        await powerCycle(world);
        await sim.run(2000);
      } else await world.unhost("quiet");
      await world.fill("busy", segments);
      if (segments === 10) await assertShort(world);
      world.unstorable.clear();
      world.host("quiet");
      await world.assertIntact();
      await world.append("quiet");
      await powerCycle(world);
      await world.assertIntact();
    }
  });
}

scenario("a log whose checkpoints fail holds up no other, and recovers", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs });
  await world.append("quiet");
  world.unstorable.add("quiet");
  await world.fill("busy", 15);
  await assertShort(world);
  assert.match(`${world.nodes.x.value.health().reasons}`, /"quiet": its state cannot be stored/);
  world.unstorable.clear();
  await world.assertIntact();
  await world.append("quiet");
  await powerCycle(world);
  await world.assertIntact();
});

extendedScenario(
  "damage heals in every log, also in one that is hosted later",
  once,
  async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "xyz", logs });
    for (let at = 0; at < 10; at++) await world.append(logs[at % 2]);
    await world.unhost("quiet");
    world.nodes.x.crash();
    await damageJournal(world.nodes.x);
    await world.nodes.x.start();
    await sim.run(5000);
    await world.append("busy");
    await powerCycle(world);
    world.host("quiet");
    await world.assertIntact();
    const repaired = sim.logs.filter((it) => /journal of a .* is damaged/.test(it.message));
    assert.deepEqual(repaired.map((it) => it.fields.log), logs);
  },
);

scenario("the only copy does not answer from a damaged parked file", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs });
  const { x } = world.nodes;
  await world.append("quiet");
  await world.unhost("quiet");
  await world.fill("busy", 10);
  const [file] = await world.filesWith("x", "of quiet");
  assert.match(file, /\.parked$/);
  await storeOf(x).write(file, x.disk.peek(file)!.slice(0, 100));
  world.host("quiet");
  await sim.run(15_000);
  assert.match(`${x.value.health().reasons}`, /"quiet" has 2 shards out of service/);
  await world.append("busy");
});

scenario("at format 10, every file has a version that release 10 reads", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs, format: 10 });
  await world.append("quiet");
  await world.unhost("quiet");
  await world.fill("busy", 10);
  const files = (await world.files("x")).filter((it) => /^shards-.*\.(journal|parked)$/.test(it));
  assert.ok(files.some((it) => it.endsWith(".parked")));
  const versions = files.flatMap((file) => {
    const bytes = world.nodes.x.disk.peek(file);
    const group = decodeGroup(bytes, new DataView(bytes.buffer, bytes.byteOffset), 0);
    return group?.records[0][0] ?? [];
  });
  assert.deepEqual(new Set(versions), new Set([3, 8]));
});

scenario("a drop removes a log's entries from the disk, and no others", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs: [...logs, "closed"] });
  for (const log of world.wanted) await world.append(log);
  world.unstorable.add("closed");
  await world.unhost("closed");
  await world.unhost("quiet");
  assert.equal((await world.filesWith("x", "of quiet")).length, 1);
  await world.nodes.v.value.get(replicationLog).drop("quiet");
  await sim.run(10_000);
  assert.deepEqual(await world.filesWith("x", "quiet"), []);
  assert.deepEqual((await world.files("x")).filter((it) => it.includes("quiet")), []);
  await powerCycle(world);
  world.unstorable.clear();
  world.host("closed");
  await world.assertIntact();
});

Deno.test("a state key encrypts the shared journal and parked logs", async () => {
  Deno.env.set("MYCNET_STATE_KEY", new Uint8Array(32).fill(7).toBase64());
  using _key = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
  await simulate({ ...options, seed: 1 }, async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs });
    await world.append("quiet");
    world.unstorable.add("quiet");
    await world.unhost("quiet");
    await world.fill("busy", 10);
    assert.ok((await world.files("x")).some((it) => it.endsWith(".parked")));
    assert.deepEqual(await world.filesWith("x", "value "), []);
    // A rotation covers the parked log, although it is not hosted.
    const [former, next] = [7, 8].map((it) => new Uint8Array(32).fill(it).toBase64());
    for (const keys of [`${next} ${former}`, next]) {
      Deno.env.set("MYCNET_STATE_KEY", keys);
      await powerCycle(world);
      await world.assertIntact();
    }
    world.unstorable.clear();
    world.host("quiet");
    await world.assertIntact();
  });
});

/** Appends values that only the journal has, and leaves the host down with a journal for each log. */
async function crashWithOwnJournals(world: ManyLogs): Promise<void> {
  for (let at = 0; at < 10; at++) await world.append(logs[at % 2], at % 4 >> 1);
  world.nodes.x.crash();
  await splitJournal(world.nodes.x);
}

async function assertConverted(world: ManyLogs): Promise<void> {
  await world.assertIntact();
  assert.ok((await journalsOf(world.nodes.x)).every(isShared));
  assert.deepEqual((await world.files("x")).filter((it) => /-.*(parked|lock)$/.test(it)), []);
}

/** Each leaves the node running on a working disk. */
const faults: Record<string, (world: ManyLogs) => Promise<void>> = {
  "a power failure": powerCycle,
  "a full disk": async ({ sim, nodes: { x } }) => {
    x.disk.full = true;
    await sim.run(100);
    x.disk.full = false;
  },
  "a power failure on a full disk": async (world) => {
    world.nodes.x.disk.full = true;
    await world.sim.run(50);
    await powerCycle(world);
    await world.sim.run(100);
    world.nodes.x.disk.full = false;
  },
  "an I/O error": async (world) => {
    world.nodes.x.disk.failing = true;
    await world.sim.run(2);
    world.nodes.x.disk.failing = false;
    await world.sim.run(30);
    await powerCycle(world);
  },
};

for (const [name, inject] of Object.entries(faults)) {
  // The only copy has no other to repair it, so any loss shows.
  extendedScenario(`${name} at any point of a conversion loses nothing`, once, async (sim) => {
    const world = await ManyLogs.start(sim, { hosts: "x", logs });
    const isUnfinished = async () =>
      (await world.files("x")).some((it) => /-.*(00000001\.journal|\.parked)$/.test(it.slice(7)));
    let rounds = 0;
    for (let isOver = false; !isOver; rounds++) {
      await crashWithOwnJournals(world);
      await world.nodes.x.start();
      await sim.run(rounds * stepMs);
      isOver = !await isUnfinished();
      await inject(world);
      await assertConverted(world);
    }
    assert.ok(rounds > 8, `${rounds} rounds`);
    await powerCycle(world);
    await world.assertIntact();
  });
}

scenario("a conversion on a full disk says how much room it needs", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs });
  const { x } = world.nodes;
  await world.append("busy", 0, 1_000_000);
  await crashWithOwnJournals(world);
  await x.start();
  x.disk.full = true;
  await sim.until(() => /conversion of its journal needs 2 MB/.test(`${x.value.health().reasons}`));
  x.disk.full = false;
  await assertConverted(world);
});

scenario("a log's own journal overrides what an unfinished move has left", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "x", logs });
  const { x } = world.nodes;
  await world.append("busy");
  const [segment] = await journalsOf(x);
  const outdated = x.disk.peek(segment)!;
  await crashWithOwnJournals(world);
  await storeOf(x).write(segment, outdated);
  world.wanted.delete("quiet");
  await x.start();
  await world.assertIntact();
  await world.fill("busy", 2);
  assert.ok((await world.files("x")).some((it) => /quiet.*\.parked$/.test(it)));
  world.host("quiet");
  await assertConverted(world);
});

scenario("a damaged journal of one log is kept, and its copies are rebuilt", once, async (sim) => {
  const world = await ManyLogs.start(sim, { hosts: "xyz", logs });
  await crashWithOwnJournals(world);
  const damaged = await damageJournal(world.nodes.x);
  await world.nodes.x.start();
  await assertConverted(world);
  assert.ok((await world.files("x")).includes(`damaged-${damaged}`));
  const repaired = sim.logs.filter((it) => /journal of a .* is damaged/.test(it.message));
  assert.deepEqual(repaired.map((it) => it.fields.log), ["busy"]);
});
