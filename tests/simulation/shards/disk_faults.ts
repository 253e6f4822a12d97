// A random run in which one disk at a time is damaged, while some or all hosts restart.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { type SimNode, type Simulation } from "../../../simulation.ts";
import { damages, type FileKind, fileKinds, journalsOf } from "../damaged_disk.ts";
import { DiskWorld, type DiskWorldOptions, keys } from "./disk_fixture.ts";
import { watchHealth } from "../liveness.ts";
import { flattenTrees, splitJournal } from "./old_layouts.ts";

export const options = {
  runs: 1,
  stopNodes: false,
  transport: { authentication: "fiat" },
} as const;
export const allKinds = Object.keys(fileKinds) as FileKind[];

/** Another host is paused or cut off, or its wall clock jumps. */
async function disturb({ sim, nodes }: DiskWorld, host: SimNode<Node>): Promise<void> {
  const { random } = sim;
  const fault = random.pick(["pause", "cut", "clock"]);
  const forMs = random.float() * 4000;
  const stepMs = fault === "clock" ? (random.float() - 0.5) * 2 * 86_400_000 : 0;
  sim.note(`fault: ${fault} ${host.name} for ${forMs.toFixed(0)} ms`);
  const others = nodes.filter((it) => it !== host).map((it) => it.name);
  using _cut = fault === "cut" ? sim.partition([host.name], others) : undefined;
  if (fault === "pause") host.pause(forMs);
  // Timers that are set while a clock is ahead would fire after the run.
  host.clock.step(-Math.abs(stepMs));
  await sim.run(forMs);
  host.clock.step(Math.abs(stepMs));
}

/** Takes some hosts down, damages the disk of one of them, and starts them in any order. */
async function damageRound(world: DiskWorld, kinds: readonly FileKind[]): Promise<void> {
  const { sim, hosts, sim: { random } } = world;
  const victim = random.chance(0.6) ? world.ownerOf(random.pick(keys)) : random.pick(hosts);
  const disk = world.disks.get(victim)!;
  const damage = random.pick(damages);
  const isWhole = ["missing", "older"].includes(damage) && random.chance(0.3);
  const damaged = isWhole ? kinds : [random.pick(kinds)];
  const share = random.pick([0, 0.5, 1, 1]);
  const down = hosts.filter((it) => it === victim || random.chance(share));
  const up = hosts.filter((it) => !down.includes(it));
  await world.underLoad(async () => {
    await sim.run(random.float() * 500);
    await disk.backUp();
    if (random.chance(0.5)) await disturb(world, random.pick(hosts));
    // A graceful stop stores a checkpoint, so that sessions.db has rows.
    if (random.chance(damaged.includes("sessions.db") ? 0.9 : 0.2)) {
      await victim.stop();
      await victim.start();
    }
    await sim.run(random.float() * 2000);
    sim.note(`fault: ${down.map((it) => it.name)} crash`);
    for (const it of down) it.crash({ connections: random.pick(["silent", "reset", "clean"]) });
    await disk.damage(damaged, damage);
  });
  // Raft cannot tell an old file from a current one while a voter is absent.
  const mayBeLate = !damaged.includes("Raft file") || down.length === 1;
  const gapMs = mayBeLate ? random.pick([100, 100, 3000, 3000, 40_000]) : 100;
  const restart = async (host: SimNode<Node>) => {
    await sim.run(random.float() * gapMs);
    await host.start();
  };
  const restarts = Promise.all(down.map(restart));
  await world.underLoad(async () => {
    if (mayBeLate && up.length > 0 && random.chance(0.5)) await disturb(world, random.pick(up));
    await sim.run(2000);
  });
  await restarts;
}

/** Starts all hosts on the files of release 4, and interrupts their conversion. */
async function conversionRound(world: DiskWorld, kinds: readonly FileKind[]): Promise<void> {
  const { sim, hosts, sim: { random } } = world;
  const interrupt = async (host: SimNode<Node>, isDamaged: boolean) => {
    await host.start();
    await sim.run(random.float() * random.pick([30, 150]));
    const fault = isDamaged ? "crash" : random.pick(["none", "crash", "full", "full and crash"]);
    sim.note(`fault: ${fault} ${host.name} during the conversion`);
    host.disk.full = fault.includes("full");
    if (host.disk.full) await sim.run(random.float() * 2000);
    if (fault.includes("crash")) host.crash({ loseUnsynced: random.chance(0.8) });
    host.disk.full = false;
    if (isDamaged) await world.disks.get(host)!.damage([random.pick(kinds)], random.pick(damages));
    if (fault.includes("crash")) await host.start();
  };
  const victim = random.chance(0.5) ? random.pick(hosts) : undefined;
  await world.underLoad(async () => {
    await sim.run(random.float() * 1000);
    // A graceful stop stores a checkpoint, so that sessions.db has rows.
    await Promise.all(hosts.map((it) => random.chance(0.7) ? it.stop() : it.crash()));
    for (const host of hosts) {
      await splitJournal(host);
      flattenTrees(world.disks.get(host)!.sessions);
    }
    if (victim !== undefined) await world.disks.get(victim)!.backUp();
    await Promise.all(hosts.map((it) => interrupt(it, it === victim)));
    await sim.run(2000);
  });
}

/** Like `diskFaults`, with a conversion of all files as its first round. */
export async function upgradeFaults(sim: Simulation): Promise<void> {
  using world = await startWorld(sim, { hasSeveralTypes: true });
  using _watch = watchHealth(sim, world.nodes, world.copies);
  for (const round of [conversionRound, damageRound]) {
    // Raft cannot tell an old file from a current one while a voter is absent.
    await round(world, round === conversionRound ? ["shard journal", "sessions.db"] : allKinds);
    await world.heal();
    await world.assertIntact();
  }
  for (const host of world.hosts) {
    assert.deepEqual((await journalsOf(host)).filter((it) => !/^shards-\d/.test(it)), []);
  }
}

function startWorld(sim: Simulation, options: DiskWorldOptions): Promise<DiskWorld> {
  const [names, copies] = sim.random.pick([["abc"], ["abc"], ["abcd"], ["abc", 2]]);
  return DiskWorld.start(sim, names, copies, options);
}

export async function diskFaults(
  sim: Simulation,
  kinds = allKinds,
  options: DiskWorldOptions = { hasSeveralTypes: true },
): Promise<void> {
  using world = await startWorld(sim, options);
  using _watch = watchHealth(sim, world.nodes, world.copies);
  for (let round = 0; round < 2; round++) {
    await damageRound(world, kinds);
    await world.heal();
    await world.assertIntact();
  }
  assert.ok(world.acknowledged > 0);
}
