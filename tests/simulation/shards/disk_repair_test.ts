// Damaged disks together with another event: an accepted loss, a crash in the repair, a full disk.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import type { Simulation } from "../../../simulation.ts";
import { write } from "../coordination/fixture.ts";
import { damage, raftFiles, storeOf } from "../coordination/damage.ts";
import { damageJournal, journalsOf } from "../damaged_disk.ts";
import { options } from "./disk_faults.ts";
import { DiskWorld, keys } from "./disk_fixture.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LogWorld } from "./fixture.ts";

const once = { ...options, seeds: 1, maxVirtualMs: 3_600_000 };
const few = { ...once, seeds: 2 };
const patient = { timeout: "60s" } as const;
const reasons = (node) => node.value.health().reasons.join(" | ");
/** Like `sim.until`, but fine enough to stop between two disk operations. */
async function closely(sim: Simulation, isTrue: () => unknown): Promise<void> {
  for (const endMs = sim.now + 60_000; !isTrue(); await sim.run(0.25)) assert.ok(sim.now < endMs);
}

async function acceptLossOfAll(sim: Simulation) {
  const world = await DiskWorld.start(sim, "abc");
  const old = world.ownerOf("k");
  for (let id = 0; id < 6; id++) await world.session("k").book(id);
  await old.stop();
  await world.disks.get(old)!.backUp();
  for (const host of world.hosts) if (host !== old) host.crash();
  for (const host of world.hosts) {
    for (const name of [...await journalsOf(host), "sessions.db"]) {
      await world.disks.get(host)!.put(name, undefined);
    }
  }
  await Promise.all(world.hosts.map((it) => it.start()));
  await sim.run(15_000);
  assert.deepEqual(await old.value.get(replicationLog).acceptLoss("account"), [0, 1, 2]);
  await world.heal();
  await world.session("k").book(100);
  // The new history of that shard grows longer than the old one.
  for (let at = 0; at < 60; at++) await world.session(`other${at}`).book(at);
  await world.changeAll();
  return { world, old };
}

extendedScenario("a sessions.db from before an accepted loss is not used", once, async (sim) => {
  const started = await acceptLossOfAll(sim);
  using world = started.world;
  const { old } = started;
  const before = await world.session("k").entries();
  old.crash();
  await world.disks.get(old)!.damage(["sessions.db"], "older");
  await old.start();
  await world.heal();
  const after = await world.session("k").entries(undefined, patient);
  assert.deepEqual(after, before, `all nodes are healthy, and [${before}] has become [${after}]`);
  await world.assertIntact();
});

extendedScenario("all files from before an accepted loss are not used", few, async (sim) => {
  const started = await acceptLossOfAll(sim);
  using world = started.world;
  const { old } = started;
  const before = await world.session("k").entries();
  for (const host of world.hosts) host.crash();
  await world.disks.get(old)!.damage(["sessions.db", "shard journal"], "older");
  for (const host of new Set([old, ...world.hosts])) {
    await host.start(), await sim.run(4000);
  }
  await world.heal();
  assert.deepEqual(await world.session("k").entries(undefined, patient), before);
  await world.assertIntact();
});

async function damagedSingle(sim: Simulation) {
  const world = await DiskWorld.start(sim, "a");
  const [host] = world.hosts;
  for (let id = 0; id < 10; id++) await world.session("k").book(id);
  host.crash();
  return { world, host, name: await damageJournal(host) };
}

scenario("an I/O error in a journal's repair does not hide the damage", once, async (sim) => {
  const { world: started, host, name } = await damagedSingle(sim);
  using world = started;
  const starting = host.start();
  await closely(sim, () => host.disk.peek(`damaged-${name}`));
  host.disk.failing = true; // The removal happens, but its sync fails.
  await closely(sim, () => !host.disk.peek(name));
  host.disk.failing = false;
  await starting;
  await sim.run(30_000);
  await assert.rejects(world.session("k").entries(), { code: "state_lost" });
});

scenario("a crash in a journal's repair keeps the readable entries", once, async (sim) => {
  const { world: started, host, name } = await damagedSingle(sim);
  using world = started;
  host.start().catch(() => {});
  await closely(sim, () => !host.disk.peek(name));
  host.crash();
  await host.start();
  await sim.run(15_000);
  await host.value.get(replicationLog).acceptLoss("account");
  await world.heal();
  const entries = await world.session("k").entries(undefined, patient);
  assert.deepEqual(entries.slice(0, 4), [0, 1, 2, 3]);
});

extendedScenario(
  "crashes and a second damage during a repair, with three hosts",
  few,
  async (sim) => {
    using world = await DiskWorld.start(sim, "abc");
    const host = world.ownerOf(keys[0]);
    await world.changeAll();
    await host.stop();
    await host.start();
    await world.underLoad(async () => {
      for (let round = 0; round < 6; round++) {
        host.crash();
        const kind = sim.random.pick(["shard journal", "sessions.db", "Raft file"] as const);
        if (round % 2 === 0) await world.disks.get(host)!.damage([kind], "flipped");
        await host.start();
        await sim.run(sim.random.float() * sim.random.pick([20, 200, 3000]));
      }
    });
    await world.heal();
    await world.assertIntact();
  },
);

extendedScenario("a host repairs its sessions.db three times", few, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  const host = world.ownerOf(keys[0]);
  await world.changeAll();
  for (let round = 0; round < 3; round++) {
    await world.heal();
    await host.stop();
    world.disks.get(host)!.rot();
    await host.start();
    await world.underLoad(() => sim.run(3000));
  }
  await world.heal();
  await world.assertIntact();
  assert.ok(sim.logs.filter((it) => /Replaced the damaged session/.test(it.message)).length > 1);
});

for (const kind of ["shards", "raft"]) {
  extendedScenario(
    `a crash in the repair of ${kind}-* keeps the damaged file`,
    once,
    async (sim) => {
      const world = await LogWorld.start(sim, "abc", { entryBytes: 100_000 });
      const { b } = world.nodes;
      for (let at = 0; at < 13; at++) await world.appendToAll();
      b.crash();
      const names = (await storeOf(b).list())
        .filter((it) => it.startsWith(`${kind}-`) && it.endsWith(".journal"));
      if (kind === "raft") await damage(sim, b, "a flipped bit in an earlier write", new Map());
      else await storeOf(b).write(names[1], b.disk.peek(names[1])!.slice(0, 200_000));
      b.start().catch(() => {});
      await closely(sim, () => !b.disk.peek(names[0]));
      b.crash();
      await b.start();
      await sim.run(30_000);
      await world.assertIntact();
      const kept = (await storeOf(b).list()).filter((it) => it.startsWith("damaged-"));
      assert.ok(kept.includes(`damaged-${names[0]}`), `${names[0]} is gone; kept: ${kept}`);
    },
  );
}

extendedScenario("a repair on a full disk finishes once there is space", few, async (sim) => {
  using world = await DiskWorld.start(sim, "abc");
  const host = world.ownerOf(keys[0]);
  await world.changeAll();
  const older = await raftFiles(host);
  host.crash();
  await damageJournal(host);
  await damage(sim, host, "a flipped bit in an earlier write", older);
  const starting = host.start();
  await sim.run(sim.random.pick([0, 5, 12, 30, 300]));
  host.disk.full = true;
  await starting;
  await world.underLoad(() => sim.run(5000));
  await sim.run(60_000);
  host.disk.full = false;
  await world.heal();
  await world.assertIntact();
});

scenario("sessions.db is repaired once there is space for a second one", once, async (sim) => {
  using world = await DiskWorld.start(sim, "a");
  const [host] = world.hosts;
  for (let at = 0; at < 600; at++) {
    await world.session(`${at}`.padEnd(200, "x")).book(at);
  }
  await world.session("k").book(1);
  await host.stop();
  await host.start();
  await world.heal();
  // All further databases share the free pages of the disk.
  const kept = host.value.get(databases);
  const pagesOf = (name) =>
    kept.files.get(name)?.prepare("PRAGMA page_count").get().page_count ?? 0;
  const size = pagesOf("sessions.db");
  let free = size * 0.7;
  const { open } = kept;
  kept.open = (name: string) => {
    const opened = open.call(kept, name);
    const left = Math.max(1, Math.floor(free - pagesOf("damaged-sessions.db")));
    const limit = name.endsWith(".new") ? left : 1e6;
    opened.database.exec(`PRAGMA max_page_count = ${limit}`);
    return opened;
  };
  world.disks.get(host)!.rot((it) => it.key.length < 9);
  await world.session("k").entries().catch(() => {});
  await sim.run(30_000);
  assert.match(reasons(host), /repair needs as much free space again/);
  free = size * 1.3;
  await sim.run(120_000);
  const held = ["sessions.db.new", "damaged-sessions.db"].map((it) => `${it}: ${pagesOf(it)}`);
  assert.equal(reasons(host), "", `${size} pages, ${free} to spare; ${held}; ${reasons(host)}`);
  assert.deepEqual(await world.session("k").entries(), [1]);
});

scenario("power failures of a single node are not taken for damage", few, async (sim) => {
  const config = { copies: 1 };
  const world = await LogWorld.start(sim, "a", {
    config,
    entryBytes: sim.random.pick([900, 90_000]),
  });
  const { a } = world.nodes;
  for (let round = 0; round < 12; round++) {
    for (let shard = 0; shard < 4; shard++) {
      void (async () => {
        for (let at = 0; at < 8; at++) await world.append(shard, "a");
      })().catch(() => {});
    }
    write(a, "noise", 20_000).catch(() => {});
    await sim.run(sim.random.float() * 20);
    a.crash({ loseUnsynced: sim.random.chance(0.8) });
    if (sim.random.chance(0.5)) {
      a.start().catch(() => {});
      await sim.run(sim.random.float() * 20);
      a.crash({ loseUnsynced: true });
    }
    await a.start();
    await world.settled();
  }
  await world.assertIntact();
  assert.deepEqual((await storeOf(a).list()).filter((it) => /damaged/.test(it)), []);
  assert.equal(reasons(a), "");
});

for (const fault of ["missing", "truncated to nothing"]) {
  scenario(`the only copy notices that its newest segment is ${fault}`, once, async (sim) => {
    const world = await LogWorld.start(sim, "a", { config: { copies: 1 }, entryBytes: 100_000 });
    const { a } = world.nodes;
    for (let at = 0; at < 13; at++) await world.appendToAll();
    a.crash();
    const names = await journalsOf(a);
    assert.equal(names.length, 2);
    if (fault === "missing") await storeOf(a).remove(names[1]);
    else await storeOf(a).write(names[1], new Uint8Array());
    await a.start();
    await sim.run(30_000);
    const lost = world.acknowledged.flatMap((values, shard) =>
      world.primaries(shard).length === 0
        ? []
        : [...values.difference(new Set(world.values.get("a")![shard]))]
    );
    assert.equal(lost.length, 0, `${lost.length} are lost; health: ${reasons(a) || "healthy"}`);
  });
}

extendedScenario("one damaged segment after compaction, with three hosts", few, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { voters: "v", entryBytes: 200_000 });
  for (let at = 0; at < 33; at++) await world.appendToAll();
  const victim = world.nodes[world.primaries(0)[0]];
  for (const name of "xyz") sim.crash(name);
  const names = (await journalsOf(victim)).filter((it) => victim.disk.peek(it)![4] !== 0);
  assert.ok(!names[0].endsWith("01.journal"));
  const name = sim.random.pick(names);
  const bytes = victim.disk.peek(name)!;
  bytes[sim.random.below(100_000)] ^= 4;
  if (sim.random.chance(0.5)) await storeOf(victim).remove(name);
  else await storeOf(victim).write(name, bytes);
  for (const it of new Set([victim.name, ..."xyz"])) {
    await sim.restart(it), await sim.run(4000);
  }
  await sim.run(20_000);
  await world.assertIntact();
});

scenario(
  "a paused primary, and a backup that lost its tail",
  few,
  async (sim) => {
    using world = await DiskWorld.start(sim, "abc", sim.random.pick([2, 3]));
    const primary = world.ownerOf(keys[0]);
    const backup = sim.random.pick(world.hosts.filter((it) => it !== primary));
    const third = world.hosts.find((it) => it !== primary && it !== backup)!;
    await world.disks.get(backup)!.backUp();
    await world.underLoad(async () => {
      await sim.run(1000);
      primary.pause(6000);
      await sim.run(sim.random.pick([200, 2500, 5500]));
      backup.crash({ connections: "silent" });
      await world.disks.get(backup)!.damage(["shard journal", "sessions.db"], "older");
      third.pause(sim.random.pick([1, 8000]));
      await backup.start();
      await sim.run(10_000);
    });
    await world.heal(300_000);
    await world.assertIntact();
  },
);

extendedScenario("the last running copy loses its tail", few, async (sim) => {
  const world = await LogWorld.start(sim, "xyz", { voters: "v" });
  const { z } = world.nodes;
  const [name] = await journalsOf(z);
  sim.crash("x");
  await world.settled();
  const older = z.disk.peek(name)!;
  await world.appendToAll();
  sim.crash("y");
  await sim.run(30_000);
  z.crash();
  await storeOf(z).write(name, older);
  for (const it of "zxy") await sim.restart(it), await sim.run(30_000);
  await world.assertIntact();
});

scenario("a copy is damaged while the members change", few, async (sim) => {
  const world = await LogWorld.start(sim, "xy", { voters: "v", config: { copies: 2 } });
  for (let at = 0; at < 3; at++) await world.appendToAll();
  world.nodes.v.disk.delayMs = 150; // Proposals stay in flight.
  world.beforeLoad = () => sim.run(50);
  const before = world.snapshots;
  await world.add("z");
  await sim.until(() => world.snapshots > before, 30_000);
  await sim.run(sim.random.float() * 500);
  const victim = sim.random.pick([..."xyzz"]);
  for (const name of "xyz") sim.crash(name);
  await world.wipe(victim);
  world.nodes.v.disk.delayMs = 0;
  for (const it of new Set([victim, ..."zxy"])) await sim.restart(it), await sim.run(5000);
  await sim.run(20_000);
  await world.assertIntact();
});

extendedScenario("a shard's snapshot is read from a damaged sessions.db", few, async (sim) => {
  using world = await DiskWorld.start(sim, "abcd");
  await world.changeAll();
  for (const host of world.hosts) {
    await host.stop(), await host.start(), await world.heal();
  }
  const source = world.ownerOf(keys[0]);
  const [{ shards }] = await source.value.get(replicationLog).status();
  const shard = world.caller.value.get(replicationLog).routes("account").shardOf(keys[0])!;
  const backup = world.hosts.find((it) => it.name === shards[shard].copies[1].node)!;
  world.disks.get(source)!.rot();
  backup.crash();
  await sim.run(40_000);
  assert.ok(sim.logs.some((it) => /Replaced the damaged session/.test(it.message)));
  await backup.start();
  await world.heal();
  await world.assertIntact();
});

const faults: Record<string, (world: DiskWorld, host, other) => () => unknown> = {
  "a stalled disk": (_, host) => (host.disk.delayMs = 15_000, () => host.disk.delayMs = 0),
  "two stalled disks": (_, ...hosts) => {
    for (const it of hosts) it.disk.delayMs = 15_000;
    return () => hosts.forEach((it) => it.disk.delayMs = 0);
  },
  "a cut between two hosts": ({ sim }, host, other) => {
    const cut = sim.partition([host.name], [other.name]);
    return () => cut[Symbol.dispose]();
  },
  "a host that only callers reach": ({ sim, hosts }, host) => {
    const cut = sim.partition([host.name], hosts.filter((it) => it !== host).map((it) => it.name));
    return () => cut[Symbol.dispose]();
  },
  "a restart on a full disk": (_, host) => {
    host.crash();
    host.disk.full = true;
    host.start();
    return () => host.disk.full = false;
  },
  "a restart on a read-only disk": (_, ...hosts) => {
    for (const it of hosts) it.crash(), it.disk.failing = true, it.start();
    return () => hosts.forEach((it) => it.disk.failing = false);
  },
};

for (const [name, inject] of Object.entries(faults)) {
  extendedScenario(`health is true during and after ${name}`, once, async (sim) => {
    using world = await DiskWorld.start(sim, "abc");
    const host = world.ownerOf(keys[0]);
    const undo = inject(world, host, sim.random.pick(world.hosts.filter((it) => it !== host)));
    const wellAt = new Map(keys.map((it) => [it, sim.now]));
    for (const endMs = sim.now + 70_000; sim.now < endMs; await sim.run(1000)) {
      const isReported = world.hosts.some((it) => it.state === "running" && reasons(it) !== "");
      await Promise.all(keys.map(async (key) => {
        const works = await world.session(key).book(-1, { timeout: 3000 }).then(
          () => true,
          () => false,
        );
        if (works || isReported) wellAt.set(key, sim.now);
        assert.ok(sim.now - wellAt.get(key)! < 25_000, `${key} fails, and all hosts are healthy`);
      }));
    }
    undo();
    await world.heal(300_000);
    await world.changeAll();
    assert.equal(world.acknowledged, keys.length);
    await world.assertIntact();
  });
}
