// Regions on whole nodes: over crashes, pauses and partitions, and over ways that differ and die.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { coordination } from "../../../core/contracts/coordination.ts";
import { memoryExchange } from "../../../core/contracts/memory.ts";
import { codeOf, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation, type StartNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { restartPlugins } from "../../harness/reload.ts";

const pages = 24;
const bytes = pages * 4096;
const [deciders, holders] = [["a", "b", "c"], ["x", "y", "z"]];
/** The simulator has no TLS to run inside the tunnel of a relay. */
const transport = { authentication: "fiat" } as const;

/** The write with this number: to the count at the beginning, and to three other pages. */
function write(memory: Uint8Array, number: number): void {
  const words = new Uint32Array(memory.buffer, 0, bytes / 4);
  words[0] = number;
  for (const prime of [1031, 7919, 104_729]) {
    words[1 + number * prime % (words.length - 1)] += number;
  }
}

/** Three nodes that decide, three that all want to write to one region, and a relay. */
class Ledger {
  /** The latest write whose commit resolved. */
  told = { number: 0, epoch: 0, primary: "", backup: "" };
  isLost = false;
  readonly #sim: Simulation;
  #reloading: Promise<unknown> | undefined;

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  async start(): Promise<void> {
    const names = [...deciders, "relay", ...holders];
    for (const name of names) {
      const start = simulatedNode({
        node: { type: deciders.includes(name) ? "sclerotia" : "rhizomorph" },
        plugins: {
          static: { seeds: names.map((it) => `${it}:7000`) },
          file: {},
          policy: { allow: [{ types: ["rhizomorph"], hold: ["*"] }] },
          raft: { bootstrap: name === "a" },
          relay: { forward: name === "relay" },
          ...(holders.includes(name) && {
            "replication": { tracking: "comparison" },
            "memory-exchange": { maxConnectionsPerNode: 1 },
          }),
        },
      });
      await this.#sim.node(name, holders.includes(name) ? this.#writing(start) : start);
    }
  }

  /** Waits until all vote and writes go on. @returns who leads the voters. */
  async steady(): Promise<string> {
    const engine = (this.#sim.nodes[0].value as Node).get(coordination);
    while ((await engine.status({ timeout: "60s" })).spare < 1) await this.#sim.run(500);
    await this.goesOn();
    return (await engine.status({ timeout: "60s" })).leader!;
  }

  /** Has the links of some nodes start anew, and all that rests on them. */
  async reload(names: string[]): Promise<void> {
    const sim = this.#sim;
    await (this.#reloading = Promise.all(
      sim.nodes.filter((it) => names.includes(it.name)).map(async ({ value }) => {
        await sim.run(sim.random.float() * 10);
        await restartPlugins(value as Node);
      }),
    ));
    this.#reloading = undefined;
  }

  goesOn(): Promise<void> {
    const { number } = this.told;
    return this.#sim.until(() => this.told.number > number + 3, 120_000);
  }

  #writing(start: StartNode<Node>): StartNode<Node> {
    return async (host, context) => {
      const node = await start(host, context);
      const run = (): Promise<unknown> =>
        this.#write(node, () => host.sleep(host.random() * 100)).catch((error) => {
          if (codeOf(error) === "lease_lost") return run();
          if (codeOf(error) === "closed" && this.#reloading) return this.#reloading.then(run);
          if (codeOf(error) === "memory_lost") this.isLost = true;
          else if (codeOf(error) !== "closed") this.#sim.fail(`${node.id} failed`, error);
        });
      void run();
      return node;
    };
  }

  async #write(node: Node, rest: () => Promise<void>): Promise<never> {
    await using region = await node.memory("ledger", {
      bytes,
      wait: Infinity,
      requireBackup: true,
    });
    const { epoch } = region;
    let [number] = new Uint32Array(region.bytes.buffer);
    const expected = new Uint8Array(bytes);
    for (let at = 1; at <= number; at++) write(expected, at);
    assert.equal(Buffer.compare(region.bytes, expected), 0, "a checkpoint was torn");
    assert.ok(number >= this.told.number || epoch < this.told.epoch, "a commit was lost");
    this.#began.set(epoch, number);
    while (true) {
      write(region.bytes, ++number);
      const { backup } = await region.commit();
      for (const [later, from] of this.#began) {
        assert.ok(later <= epoch || number <= from, "a primary went on beside its heir");
      }
      if (epoch >= this.told.epoch) {
        this.told = { number, epoch, primary: node.id, backup: backup! };
      }
      await rest();
    }
  }

  /** By epoch: the write from which it went on. */
  readonly #began = new Map<number, number>();
}

extendedScenario(
  "no commit is lost and no two primaries go on, whoever dies, pauses, reloads or is cut off",
  { transport, seeds: 2, maxVirtualMs: 900_000 },
  async (sim) => {
    const ledger = new Ledger(sim);
    await ledger.start();
    for (let time = 0; time < 6; time++) {
      await ledger.steady();
      await sim.run(sim.random.float() * 100);
      const { primary, backup } = ledger.told;
      const name = sim.random.pick([primary, primary, backup]);
      const others = sim.nodes.map((it) => it.name).filter((it) => it !== name);
      const kind = sim.random.pick(["crash", "pause", "split", "deafen", "estrange"]);
      const forMs = sim.random.float() * 7000;
      sim.note(`trouble: ${kind} ${name} for ${forMs.toFixed(0)} ms`);
      if (kind === "crash") sim.crash(name);
      else if (kind === "pause") sim.pause(name, forMs);
      else if (kind === "split") sim.partition([name], others);
      else if (kind === "deafen") sim.partitionOneWay(others, [name]);
      else sim.partition([primary], [backup, "relay"]); // Both reach those who decide, and race.
      await sim.run(forMs);
      sim.heal();
      if (sim.random.chance(0.5)) {
        await ledger.reload(holders.filter((it) => it !== name || kind !== "crash"));
      }
      if (kind === "crash") await sim.restart(name);
    }
    await ledger.goesOn();
    assert.ok(!ledger.isLost);
  },
);

extendedScenario(
  "of primary, backup, relay and leader any two may die, but for both copies, which is said",
  { transport, seeds: 1, maxVirtualMs: 900_000 },
  async (sim) => {
    const ledger = new Ledger(sim);
    await ledger.start();
    const roles = ["relay", "leader", "backup", "primary"] as const;
    for (const pair of roles.flatMap((one, at) => roles.slice(at + 1).map((it) => [one, it]))) {
      const cast = { leader: await ledger.steady(), ...ledger.told, relay: "relay" };
      assert.ok(!ledger.isLost);
      for (const role of pair) sim.crash(cast[role]);
      if (pair[0] !== "backup") await ledger.goesOn();
      for (const role of pair) await sim.restart(cast[role]);
    }
    await sim.until(() => ledger.isLost, 60_000);
  },
);

extendedScenario(
  "ten primaries in a row crash, and no commit is lost",
  { transport, seeds: 1 },
  async (sim) => {
    const ledger = new Ledger(sim);
    await ledger.start();
    await ledger.steady();
    for (let time = 0; time < 10; time++) {
      await sim.run(sim.random.float() * 50);
      const { primary, epoch } = ledger.told;
      await sim.restart(primary);
      await sim.until(() => ledger.told.epoch > epoch, 60_000);
    }
  },
);

/** A channel from `x` to `y`: straight at 4 MB/s, through `r1` at 2 and through `r2` at 1. */
async function threeWays(sim: Simulation, size: number, compression = "never") {
  const names = ["x", "y", "r1", "r2"];
  const plugins = {
    "static": { seeds: names.map((it) => `${it}:7000`) },
    "relay": {},
    "memory-exchange": { compression, maxConnectionsPerNode: 2 },
  };
  const start = simulatedNode({ node: { type: "rhizomorph" }, plugins });
  const [x, y] = await Promise.all(names.map((name) => sim.node(name, start)));
  await sim.run(3000);
  for (const [to, rate] of Object.entries({ y: 4e6, r1: 2e6, r2: 1e6 })) {
    sim.link("x", to, { bytesPerSecond: rate });
  }
  const [memory, copy] = [sim.random.bytes(size), new Uint8Array(size)];
  y.value.get(memoryExchange).accept("x", "id", { bytes: copy, applied() {}, lost() {} });
  const channel = await x.value.get(memoryExchange).connect(
    "y",
    "id",
    new AbortController().signal,
  );
  const carried = () => channel.status().ways.reduce((sum, it) => sum + it.bytes, 0);
  const rate = async () => {
    const before = carried();
    await sim.run(1000);
    return carried() - before;
  };
  return { memory, copy, channel, rate };
}

extendedScenario(
  "ways add up, and one that is cut loses no page and comes back",
  { transport, seeds: 1 },
  async (sim) => {
    const { memory, copy, channel, rate } = await threeWays(sim, 16 << 20);
    const straight = () => channel.status().ways[0].health;
    const filling = channel.fill(memory);
    await sim.run(300);
    assert.ok(await rate() > 0.93 * 7e6);
    sim.partition(["x"], ["y"]);
    await sim.run(300);
    assert.ok(await rate() > 0.9 * 3e6);
    assert.equal(straight(), "failed");
    sim.crash("r2");
    await filling;
    assert.equal(Buffer.compare(copy, memory), 0);
    await sim.until(() => channel.status().ways[0].links === 0, 60_000);
    sim.heal();
    await sim.until(() => straight() === "healthy", 60_000);
  },
);

extendedScenario(
  "both memories are equal after each checkpoint, while relays die and ways are cut",
  { transport, seeds: 2 },
  async (sim) => {
    const { memory, copy, channel } = await threeWays(sim, 1 << 20, "auto");
    const below = (limit: number) => Math.floor(sim.random.float() * limit);
    await channel.fill(memory);
    for (let number = 1; number <= 24; number++) {
      const written = [...new Set(Array.from({ length: 150 }, () => below(256)))];
      for (const page of written) memory.set(sim.random.bytes(1 + below(4096)), page * 4096);
      const applied = channel.checkpoint(number, memory, written);
      await sim.run(below(30));
      if (number % 6 === 2) sim.partition(["x"], [sim.random.pick(["y", "r1"])]);
      if (number % 6 === 5) await sim.restart(sim.random.pick(["r1", "r2"]));
      await applied;
      assert.equal(Buffer.compare(copy, memory), 0, `checkpoint ${number}`);
      // What a cut has held back comes after later checkpoints.
      if (number % 6 === 3) sim.heal();
      if (number % 6 === 0) {
        await sim.until(() => channel.status().ways.every((it) => it.links > 0), 60_000);
      }
    }
    assert.ok(channel.status().ways.every((it) => it.bytes > 0));
  },
);

scenario(
  "a region commits by itself as often as it is told",
  { transport, seeds: 1 },
  async (sim) => {
    const plugins = {
      file: {},
      raft: { bootstrap: true },
      replication: { tracking: "comparison" },
    };
    const { value: node } = await sim.node("a", simulatedNode({ plugins }));
    {
      await using region = await node.memory("orders", { bytes, commitEvery: "1s" });
      for (const value of [1, 2, 3]) {
        region.bytes[0] = value;
        await sim.run(value < 3 ? 1100 : 500);
      }
    }
    await sim.run(2000);
    assert.equal((await node.memory("orders", { bytes })).bytes[0], 2);
  },
);

scenario("little goes to a backup that stalls, and the failure names the pages", {
  transport,
  seeds: 1,
}, async (sim) => {
  const { memory, channel } = await threeWays(sim, 8 << 20);
  await sim.run(300);
  sim.pause("y", 10_000);
  const all = Array.from({ length: 2048 }, (_, page) => page);
  await assert.rejects(channel.checkpoint(1, memory, all), {
    code: "no_connections_remaining",
    message: /no link responded for 3000 ms; pages 0-2047 were not acknowledged/,
  });
  assert.ok(channel.status().wireBytes < 1 << 20);
});
