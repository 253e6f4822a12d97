// One host leads all shards of a table, until it is busy.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { defineSession, defineTable, type Node } from "../../../mod.ts";
import { coordination, replicationLog } from "../../../plugin.ts";
import { encodeFormat, formatRecord } from "../../../plugins/shared/node/cluster_format.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Processors } from "../overload.ts";
import { once, patient } from "../sessions/fixture.ts";
import { ReadLoad, tallyParts } from "./read_load.ts";

const tallies = defineTable("tally", { ...tallyParts, shards: 6 });
const policy = { allow: [{ types: ["rhizomorph"], read: ["sessions"] }] };
const common = { static: { seeds: ["a:7000", "b:7000", "c:7000"] }, raft: true, policy };

class Cluster {
  readonly hosts: SimNode<Node>[] = [];
  caller!: Node;
  program = (node: Node): unknown => node.host(tallies);
  describe = (_name: string): object => ({});

  constructor(readonly sim: Simulation, readonly processors = new Processors(sim)) {}

  /** Starts three hosts, and a node that only calls. */
  static async start(sim: Simulation, parts: Partial<Cluster> = {}): Promise<Cluster> {
    const cluster = Object.assign(new Cluster(sim), parts);
    for (const name of "abc") await cluster.add(name);
    const start = simulatedNode({ node: { type: "rhizomorph" }, plugins: common });
    cluster.caller = (await sim.node("caller", start)).value;
    await sim.run(10_000);
    return cluster;
  }

  async add(name: string): Promise<void> {
    const node = this.describe(name);
    const start = simulatedNode({ node, plugins: common });
    this.hosts.push(
      await this.sim.node(name, async (host, context) => {
        this.processors.attach(name, host);
        const node = await start(host, context);
        this.program(node);
        return node;
      }),
    );
  }

  load(): Promise<ReadLoad> {
    return ReadLoad.start(this.sim, [this.caller.table(tallies)]);
  }

  /** Returns the primary of each shard. */
  owners(type = "tally"): (string | undefined)[] {
    const running = this.hosts.findLast((it) => it.state === "running")!;
    const routes = running.value.get(replicationLog).routes(type);
    return Array.from({ length: routes.shards ?? 0 }, (_, shard) => routes.owner(shard));
  }

  /** Returns the hosts that lead any shard, as in "ac". */
  leaders(type?: string): string {
    return [...new Set(this.owners(type))].sort().join("");
  }

  async untilLedBy(leaders: string, limitMs = 20_000): Promise<void> {
    await this.sim.until(() => this.leaders() === leaders, limitMs);
  }

  async setFormat(format: number): Promise<void> {
    const write = { ...formatRecord, value: encodeFormat(format) };
    await this.hosts[0].value.get(coordination).commit({ then: [write] });
  }

  async restartInTurn(): Promise<void> {
    for (const host of this.hosts) {
      await host.stop();
      await host.start();
      await this.sim.run(5000);
    }
    await assertHeals(this.sim, this.hosts);
  }
}

scenario("one host leads a table, and spreads it once only it is busy", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  assert.equal(cluster.leaders(), "a");
  using _busy = cluster.processors.occupy("a");
  await sim.run(25_000);
  assert.equal(cluster.leaders(), "a");
  const load = await cluster.load();
  await cluster.untilLedBy("abc", 20_000);
  await load.finish();
  assert.deepEqual(cluster.owners().sort(), [..."aabbcc"]);
});

extendedScenario("bursts, a busy backup and a busy cluster spread nothing", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  using _backup = cluster.processors.occupy("b");
  for (let burst = 0; burst < 3; burst++) {
    await sim.run(10_000);
    using _burst = cluster.processors.occupy("a");
    await sim.run(20_000);
  }
  using _leader = cluster.processors.occupy("a");
  {
    using _other = cluster.processors.occupy("c");
    await sim.run(60_000);
    assert.equal(cluster.leaders(), "a");
  }
  await cluster.untilLedBy("abc");
});

extendedScenario("no restart or resharding gathers a table that has spread", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  {
    using _busy = cluster.processors.occupy("a");
    await cluster.untilLedBy("abc", 60_000);
  }
  await cluster.restartInTurn();
  assert.equal(cluster.leaders(), "abc");
  await cluster.hosts[0].value.get(sessions).reshard("tally", { shards: 3 });
  await assertHeals(sim, cluster.hosts);
  assert.deepEqual(cluster.owners().sort(), [..."abc"]);
});

extendedScenario("a table keeps one leader through a resharding", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  const load = await cluster.load();
  await cluster.hosts[1].value.get(sessions).reshard("tally", { shards: 4 });
  await load.finish();
  await assertHeals(sim, cluster.hosts);
  assert.deepEqual(cluster.owners(), [..."aaaa"]);
});

for (const connections of ["reset", "silent"] as const) {
  extendedScenario(`one backup takes over from a ${connections} leader`, once, async (sim) => {
    const cluster = await Cluster.start(sim);
    const load = await cluster.load();
    const table = cluster.caller.table(tallies);
    const put = (key: string) => table.put(key, { group: "other", count: 0 }, patient);
    cluster.hosts[0].crash({ connections });
    const sinceMs = sim.now;
    await Promise.all([..."0123456789abcdefghijklmn"].map(put));
    const pauseMs = sim.now - sinceMs;
    assert.ok(pauseMs < (connections === "reset" ? 500 : 2500), `${pauseMs} ms`);
    assert.equal(cluster.leaders(), "b");
    await cluster.hosts[0].start();
    await cluster.untilLedBy("a");
    await load.finish();
    await assertHeals(sim, cluster.hosts);
  });
}

extendedScenario("a leader whose network turns slow is left out", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  const load = await cluster.load();
  await sim.run(2000);
  const delay = { kind: "constant", ms: 200 } as const;
  for (const other of "bc") sim.network.setConditions("a", other, { delay });
  await cluster.untilLedBy("bc", 90_000);
  await load.finish();
});

extendedScenario("a rolling restart and a drain keep one leader", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  const load = await cluster.load();
  await cluster.restartInTurn();
  assert.equal(cluster.leaders(), "a");
  await cluster.hosts[0].value.drain();
  await cluster.untilLedBy("b");
  await load.finish();
});

extendedScenario("a table is spread evenly while it has a fourth host", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  const load = await cluster.load();
  await cluster.add("d");
  await cluster.untilLedBy("abcd");
  await cluster.hosts[3].value.drain();
  await cluster.hosts[3].stop();
  await cluster.untilLedBy("a", 60_000);
  await load.finish();
});

extendedScenario("a table from before finalizing stays spread", once, async (sim) => {
  const cluster = await Cluster.start(sim, { program: () => {} });
  await cluster.setFormat(10);
  await sim.run(1000);
  cluster.program = (node) => node.host(tallies);
  for (const { value } of cluster.hosts) cluster.program(value);
  await sim.run(5000);
  assert.equal(cluster.leaders(), "abc");
  await cluster.setFormat(11);
  await cluster.restartInTurn();
  assert.equal(cluster.leaders(), "abc");
});

extendedScenario("a table spreads when a deploy gives it a rate", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  assert.equal(cluster.leaders().length, 1);
  cluster.program = (node) => node.host(tallies, {}, { rate: { perSecond: 1000 } });
  await cluster.restartInTurn();
  await cluster.untilLedBy("abc", 60_000);
});

extendedScenario("hosts in two datacenters share a table", once, async (sim) => {
  const describe = (name: string) => ({ datacenter: name === "c" ? "west" : "east" });
  assert.equal((await Cluster.start(sim, { describe })).leaders(), "abc");
});

extendedScenario("a table spreads if its hosts no longer hold every shard", once, async (sim) => {
  const cluster = await Cluster.start(sim);
  const plugins = { ...common, "replication-log": { copies: 2 } };
  for (const { value } of cluster.hosts) await value.reconfigure({ plugins });
  await cluster.untilLedBy("abc");
  await assertHeals(sim, cluster.hosts, { copies: 2 });
});

extendedScenario("hosts lead equally many tables, and share a session type", once, async (sim) => {
  const tableOf = (at: number) => defineTable(`t${at}`, { state: tallyParts.state, shards: 2 });
  const tables = Array.from({ length: 50 }, (_, at) => tableOf(at));
  const counter = defineSession("counter", {
    version: 1,
    shards: 3,
    state: tallyParts.state,
    methods: { touch: { input: z.void(), output: z.void() } },
  });
  const program = (node: Node) => {
    node.host(counter, { create: () => ({ group: "", count: 0 }), touch: () => {} });
    for (const table of tables) node.host(table);
  };
  const cluster = await Cluster.start(sim, { program });
  const tablesLed = () => {
    const leaders = tables.map((it) => cluster.leaders(it.name));
    return [..."abc"].map((name) => leaders.filter((it) => it === name).length);
  };
  await assertHeals(sim, cluster.hosts);
  assert.equal(cluster.leaders("counter"), "abc");
  assert.deepEqual(tablesLed(), [17, 17, 16]);

  tables.unshift(tableOf(50));
  await cluster.restartInTurn();
  assert.deepEqual(tablesLed(), [17, 17, 17]);
  await cluster.hosts[0].stop();
  await sim.run(2000);
  assert.deepEqual(tablesLed(), [0, 26, 25]);
});
