// Every node is short of CPU: each runs only in short slices between long pauses.
import assert from "node:assert/strict";
import { z } from "zod";
import { linkUp, peers } from "../../../core/contracts/peers.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LargeCluster } from "../large_cluster.ts";

const size = 12;
const once = { seeds: 1, runs: 1, stopNodes: false } as const;

/** Counts suspicions and verdicts until disposed of, and returns the log lines since. */
function watch(sim: Simulation, cluster: LargeCluster) {
  const counts = { suspected: 0, failed: 0 };
  const stack = new DisposableStack();
  for (const { value } of cluster.running) {
    stack.use(value.membership!.onMember(({ type }) => {
      if (type === "suspected" || type === "failed") counts[type]++;
    }));
  }
  const since = sim.logs.at(-1);
  const lines = () => sim.logs.slice(sim.logs.lastIndexOf(since!) + 1);
  return Object.assign(stack, { counts, lines });
}

async function starve(sim: Simulation, cluster: LargeCluster, ms: number, longestMs: number) {
  const untilMs = sim.now + ms;
  await Promise.all(cluster.running.map(async (node) => {
    while (sim.now < untilMs) {
      const pauseMs = sim.random.below(longestMs);
      node.pause(pauseMs);
      await sim.run(pauseMs + 20);
    }
  }));
}

extendedScenario(
  "overload causes no verdicts and few warnings, and then it ends",
  once,
  async (sim) => {
    const cluster = new LargeCluster(sim);
    await cluster.coldStart(size);
    using seen = watch(sim, cluster);
    await starve(sim, cluster, 60_000, 4000);
    assert.equal(seen.counts.failed, 0);
    const warnings = seen.lines().filter((it) => it.level === "warn");
    assert.ok(warnings.length <= 5 * size, `${warnings.length} warnings`);
    await sim.run(15_000);
    await cluster.check();
    const { suspected } = seen.counts;
    await sim.run(10_000);
    assert.deepEqual(seen.counts, { suspected, failed: 0 });
  },
);

extendedScenario(
  "a cluster settles after a join, a lost third and a partition",
  once,
  async (sim) => {
    const cluster = new LargeCluster(sim);
    await cluster.coldStart(size);
    await sim.run(10_000); // Until all three sclerotia vote.
    await cluster.joinOne();
    await cluster.loseAThird();
    await cluster.partitionAndHeal();
    await cluster.check();
  },
);

extendedScenario("workers do not redial a seed that is only slow", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(20);
  await sim.run(20_000);
  const [seed] = cluster.sclerotia;
  const redialled: string[] = [];
  using _links = cluster.hosts.get(seed.name).on(linkUp, ({ peer }) => {
    if (peer.type === "rhizomorph") redialled.push(peer.id);
  });
  seed.pause(10_000);
  await sim.run(15_000);
  assert.deepEqual(redialled, []);
  assert.ok(cluster.workers.every((it) => it.value.get(peers).link(seed.name) !== undefined));

  seed.crash({ connections: "silent" });
  await sim.run(1000);
  await seed.start();
  await sim.run(40_000);
  assert.ok(cluster.workers.every((it) => it.value.get(peers).link(seed.name) !== undefined));
});

extendedScenario("a join costs a seed about one spore message per link", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(30);
  await sim.run(21_000);
  const links = cluster.sclerotia.flatMap(({ value }) => value.get(peers).links());
  const messages = () => links.reduce((sum, it) => sum + it.gossipMessages, 0);
  const before = messages();
  await cluster.joinOne();
  await sim.run(1000);
  const perLink = (messages() - before) / links.length;
  assert.ok(perLink >= 1 && perLink < 3, `${perLink} messages per link, in both directions`);
});

extendedScenario("spores reach all workers while every seed is down", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(size);
  for (const seed of cluster.sclerotia) seed.crash();
  await sim.run(30_000);
  const [writer, ...readers] = cluster.workers.map(({ value }) =>
    value.store("flags", z.boolean(), { tier: "latent" })
  );
  await writer.set("on", true);
  await sim.run(1000);
  for (const reader of readers) assert.equal(await reader.get("on"), true);
});

extendedScenario(
  "a spore arrives at once if only one of three seeds hears requests",
  once,
  async (sim) => {
    const cluster = new LargeCluster(sim);
    await cluster.coldStart(20);
    await sim.run(20_000);
    const [writer, ...readers] = cluster.workers.map(({ value }) =>
      value.store("flags", z.boolean(), { tier: "latent" })
    );
    sim.partitionOneWay(cluster.workers.slice(1).map((it) => it.name), ["s1", "s2"]);
    await writer.set("on", true);
    await sim.run(500);
    for (const reader of readers) assert.equal(await reader.get("on"), true);
  },
);

extendedScenario(
  "workers drop their links to each other when a seed returns",
  once,
  async (sim) => {
    const cluster = new LargeCluster(sim, { peers: { idleTimeout: "60s" } });
    await cluster.coldStart(20);
    const amongWorkers = () =>
      cluster.workers.flatMap(({ value }) => value.get(peers).links())
        .filter(({ peer }) => peer.type === "rhizomorph").length;
    for (const seed of cluster.sclerotia) seed.crash();
    await sim.run(30_000);
    assert.ok(amongWorkers() > 0);
    for (const seed of cluster.sclerotia) await seed.start();
    await sim.run(120_000);
    assert.equal(amongWorkers(), 0, "spore gossip does not keep them open");
    await cluster.check();
  },
);

extendedScenario(
  "links stay open between groups with different seeds, and without gossip",
  once,
  async (sim) => {
    const start = (name: string, seed: string, swim: false | object) =>
      sim.node(
        name,
        simulatedNode({
          node: { type: name === seed ? "sclerotia" : "rhizomorph" },
          plugins: {
            static: { seeds: [`${seed}:7000`] },
            peers: { idleTimeout: "30s" },
            // Each round picks a link at random, so an idle timeout must span many rounds.
            latent: { interval: "3s" },
            swim,
          },
        }),
      );
    const group = async (prefix: string, size: number, swim: false | object) => {
      const nodes = [];
      for (let at = 0; at < size; at++) {
        nodes.push(
          (await start(prefix + at, `${prefix}0`, swim)).value,
        );
      }
      return nodes;
    };
    const a = await group("a", 10, { insecure: true });
    await group("b", 10, {
      insecure: true,
      join: [a[0].membership!.member("a0")!.address],
    });
    const c = await group("c", 20, false);
    await sim.run(20_000);
    await a[5].get(peers).connect("b5");
    await c[5].get(peers).connect("c6");
    await sim.run(90_000);
    assert.ok(a[5].get(peers).link("b5"), "the groups' only way to exchange spores");
    assert.ok(c[5].get(peers).link("c6"), "the only way to notice a failure");
  },
);

scenario("changing the result of node.services() affects no node", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(5);
  const [a, b] = cluster.workers.map((it) => it.value);
  for (const { services } of a.services()) (services as unknown[]).length = 0;
  for (const node of [a, b]) assert.ok(node.services().every((it) => it.services.length > 0));
});

scenario("two failures with a recovery between them are no partition", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(4);
  const [first, second] = cluster.sclerotia;
  first.pause(10_000);
  await sim.run(14_000);
  using seen = watch(sim, cluster);
  second.crash();
  await sim.run(10_000);
  assert.equal(seen.counts.failed, 3);
  assert.deepEqual(seen.lines().filter((it) => it.message.includes("partition")), []);
});

scenario("short pauses do not keep a long one out of the log", once, async (sim) => {
  const cluster = new LargeCluster(sim);
  await cluster.coldStart(4);
  using seen = watch(sim, cluster);
  for (const ms of [2500, 2500, 2500, 10_000]) {
    cluster.workers[0].pause(ms);
    await sim.run(ms + 1000);
  }
  const pauses = seen.lines()
    .filter(({ level, message }) => level === "warn" && message.includes("process was paused"));
  assert.deepEqual(pauses.map(({ fields }) => Number(fields.ms) > 8000), [false, false, true]);
});
