// Nodes that are starved of CPU stretch their checks, dials and joins, and healthy nodes do not.
import assert from "node:assert/strict";
import { linkDown } from "../../../core/contracts/peers.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, isLinked, scenario } from "../harness.ts";

const options = { seeds: 3, runs: 1, maxVirtualMs: 3_600_000 } as const;

/** A seed and workers, with a record of the verdicts that they reach. */
class Cluster {
  readonly nodes: SimNode<Node>[] = [];
  readonly failed: string[] = [];
  readonly lostLinks: string[] = [];
  readonly #sim: Simulation;

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  static async start(sim: Simulation, workers: number): Promise<Cluster> {
    const cluster = new Cluster(sim);
    await cluster.add("seed");
    for (let at = 1; at <= workers; at++) await cluster.add(`w${at}`);
    await cluster.untilAllAlive();
    await sim.run(1000);
    cluster.lostLinks.length = 0; // Two nodes may have dialled each other at once.
    return cluster;
  }

  get workers(): SimNode<Node>[] {
    return this.nodes.slice(1);
  }

  async add(name: string): Promise<SimNode<Node>> {
    const start = simulatedNode({
      node: { type: name === "seed" ? "sclerotia" : "rhizomorph" },
      plugins: {
        static: { seeds: [`${this.#sim.network.machine("seed").ip}:7000`] },
        swim: { insecure: true },
        raft: false,
      },
    });
    const node = await this.#sim.node(name, (host, context) => {
      host.on(linkDown, ({ link }) => this.lostLinks.push(`${name} lost ${link.peer.id}`));
      return start(host, context);
    });
    node.value.membership!.onMember(({ type, member }) => {
      if (type === "failed") this.failed.push(member.id);
    });
    this.nodes.push(node);
    return node;
  }

  async untilAllAlive(): Promise<void> {
    const seesAll = ({ value }: SimNode<Node>) =>
      value.membership!.members().filter((it) => it.state === "alive").length === this.nodes.length;
    const untilMs = this.#sim.now + 60_000;
    while (!this.nodes.every(seesAll)) {
      assert.ok(this.#sim.now < untilMs, "the members did not agree within a minute");
      await this.#sim.run(200);
    }
  }
}

/** Lets a node run for only moments between random pauses of up to `maxPauseMs`, until disposed. */
function starve(sim: Simulation, node: SimNode<Node>, maxPauseMs: number): AsyncDisposable {
  let isOver = false;
  const pausing = (async () => {
    while (!isOver) {
      const pauseMs = maxPauseMs * (1 + sim.random.float()) / 2;
      node.pause(pauseMs);
      await sim.run(pauseMs + 5);
    }
  })();
  return {
    [Symbol.asyncDispose]() {
      isOver = true;
      return pausing;
    },
  };
}

/** Cuts a node's power. Returns how long the seed takes to stop using it, and to close its link. */
async function timeDetection(sim: Simulation, cluster: Cluster, victim: SimNode<Node>) {
  const [seed] = cluster.nodes;
  const sinceMs = sim.now;
  victim.crash({ connections: "silent" });
  await sim.until(() => !isLinked(seed, victim.name), 200_000);
  const unusedMs = sim.now - sinceMs;
  await sim.until(() => cluster.failed.includes(victim.name), 200_000);
  const failedMs = sim.now - sinceMs;
  await sim.until(() => cluster.lostLinks.includes(`seed lost ${victim.name}`), 200_000);
  return { unusedMs, failedMs, closedMs: sim.now - sinceMs };
}

extendedScenario(
  "starved nodes keep their links to a slower seed, and its life",
  options,
  async (sim) => {
    const cluster = await Cluster.start(sim, 8);
    {
      await using overload = new AsyncDisposableStack();
      for (const worker of cluster.workers) overload.use(starve(sim, worker, 200));
      await sim.run(15_000);
      overload.use(starve(sim, cluster.nodes[0], 25_000));
      await sim.run(120_000);
    }
    await cluster.untilAllAlive();
    assert.deepEqual(cluster.failed, []);
    assert.deepEqual(cluster.lostLinks, []);
  },
);

scenario("a starved newcomer joins a starved cluster", options, async (sim) => {
  const cluster = await Cluster.start(sim, 4);
  await using overload = new AsyncDisposableStack();
  for (const worker of cluster.workers) overload.use(starve(sim, worker, 300));
  await sim.run(15_000);
  overload.use(starve(sim, cluster.nodes[0], 8000));
  const newcomer = await cluster.add("new");
  overload.use(starve(sim, newcomer, 300));
  await sim.until(() => newcomer.value.members().some((it) => it.links.length > 0), 120_000);
  await sim.until(() => newcomer.value.membership!.members().length === 6, 120_000);
  assert.deepEqual(cluster.failed, []);
  assert.deepEqual(cluster.lostLinks, []);
});

scenario("long stalls of starved nodes cause no storm of push/pulls", options, async (sim) => {
  const cluster = await Cluster.start(sim, 8);
  await using overload = new AsyncDisposableStack();
  for (const node of cluster.nodes) overload.use(starve(sim, node, 4000));
  await sim.run(30_000);
  const syncs = () =>
    cluster.nodes.reduce((sum, it) => sum + Number(it.value.metrics().topology.state_syncs), 0);
  const before = syncs();
  await sim.run(60_000);
  // Each node starts two periodic ones in that time, which both ends count.
  assert.ok(syncs() - before <= 6 * cluster.nodes.length, `${syncs() - before} push/pulls`);
});

scenario("a healthy node notices a dead peer as fast beside starved ones", options, async (sim) => {
  const cluster = await Cluster.start(sim, 6);
  await using overload = new AsyncDisposableStack();
  for (const worker of cluster.workers.slice(0, 2)) overload.use(starve(sim, worker, 200));
  await sim.run(15_000);
  const took = await timeDetection(sim, cluster, cluster.nodes.at(-1)!);
  // The link is dormant, so its next ping may be 6 s away.
  assert.ok(took.unusedMs < 8000 && took.closedMs < 22_000, JSON.stringify(took));
  assert.ok(took.failedMs < 15_000, JSON.stringify(took));
});

extendedScenario(
  "a starved node notices a dead peer, and is quick again later",
  options,
  async (sim) => {
    const cluster = await Cluster.start(sim, 4);
    {
      await using overload = new AsyncDisposableStack();
      for (const node of cluster.nodes) overload.use(starve(sim, node, 200));
      await sim.run(15_000);
      const took = await timeDetection(sim, cluster, cluster.nodes[4]);
      assert.ok(took.unusedMs < 12_000 && took.closedMs < 130_000, JSON.stringify(took));
    }
    await sim.run(30_000);
    const took = await timeDetection(sim, cluster, cluster.nodes[3]);
    assert.ok(took.unusedMs < 8000 && took.closedMs < 22_000, JSON.stringify(took));
    assert.ok(took.failedMs < 15_000, JSON.stringify(took));
  },
);

scenario("a node is degraded by lasting slowness, and not by one pause", options, async (sim) => {
  const [worker] = (await Cluster.start(sim, 1)).workers;
  const isSlow = () => worker.value.health().reasons.some((it) => it.includes("is slow"));
  worker.pause(2000);
  for (let round = 0; round < 100; round++) {
    await sim.run(200);
    assert.ok(!isSlow(), `degraded in round ${round}`);
  }
  {
    await using _overload = starve(sim, worker, 1500);
    await sim.until(isSlow, 20_000);
  }
  await sim.until(() => !isSlow(), 120_000);
});
