// Graceful stops of a whole cluster, and the stops that must not wait for running work.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, defineWorkflow, type Node } from "../../../mod.ts";
import { replicationLog } from "../../../plugin.ts";
import type { Simulation } from "../../../simulation.ts";
import { sampled, sampledPairs } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, many, once, queueOf, sleep } from "./fixture.ts";

const seeded = { ...once, seeds: 2, stopNodes: false };
const jobs = queueOf({ attempts: 1 });
const followUps = queueOf({}, "follow-ups");
const flow = defineWorkflow("flow", { version: 1, input: z.int(), output: z.any() });
const counter = defineSession("counter", {
  version: 1,
  shards: 4,
  state: z.int(),
  methods: { add: { input: z.void(), output: z.int() } },
});

function hostCounters(node: Node): void {
  node.host(counter, {
    create: () => 0,
    add: (_, context) => sleep(1).then(() => ++context.state),
  });
}

/** Stops the nodes in a random order, up to `gapMs` apart. @returns how long that took. */
async function stopAll(
  sim: Simulation,
  names: string,
  gapMs: number,
  onSignal = (_name: string) => {},
): Promise<number> {
  const sinceMs = sim.now;
  const left = [...names];
  const stops: Promise<void>[] = [];
  while (left.length > 0) {
    const [name] = left.splice(Math.floor(sim.random.float() * left.length), 1);
    stops.push(sim.stop(name));
    onSignal(name);
    if (gapMs > 0) await sim.run(gapMs * sim.random.float());
  }
  await Promise.all(stops);
  return sim.now - sinceMs;
}

async function restartAll(sim: Simulation, names: string): Promise<void> {
  for (const name of names) await sim.restart(name);
  await sim.run(25_000);
}

const layouts = [
  { hosts: "a", workers: "a" },
  { hosts: "a", workers: "vw" },
  { hosts: "abc", workers: "abc" },
  { hosts: "abc", workers: "vw" },
  { hosts: "abcde", workers: "abcde" },
  { hosts: "abcde", workers: "vw" },
  { hosts: "abc", workers: "vw", drainMs: 20_000 },
];

for (
  const [{ hosts, workers, drainMs = 5000 }, gapMs] of sampledPairs(sampled(layouts), [0, 200])
) {
  const title = `hosts ${hosts} and workers ${workers} stop up to ${gapMs} ms apart`;
  extendedScenario(`${title}, and no job within ${drainMs} ms repeats`, seeded, async (sim) => {
    const starts: number[] = [];
    const signalled = new Map<string, PromiseWithResolvers<void>>();
    let isRestarted = false;
    // Each job ends this long after its first call. The last one does not end in time.
    const durations = [0, 700, 2000, drainMs - 1000, drainMs - 500, 600_000];
    const program = (node: Node) => {
      if (hosts.includes(node.id)) hostCounters(node);
      if (!workers.includes(node.id)) return;
      signalled.set(node.id, Promise.withResolvers());
      node.work(jobs, async (input, { signal }) => {
        starts.push(input);
        if (isRestarted) return;
        await signalled.get(node.id)!.promise;
        await sleep(250);
        await node.session(counter, `${input}`).add();
        await sleep(durations[input], signal);
        await node.session(counter, `${input}`).add();
        await node.queue(followUps).add(input);
      }, { concurrency: 6 });
    };
    const plugins = { services: { drainTimeout: drainMs } };
    const cluster = await Cluster.start(sim, hosts, program, plugins);
    for (const name of workers) if (!hosts.includes(name)) await cluster.add(name, program);
    await sim.run(5000);
    const added = await cluster.node.queue(jobs).addMany(many(durations.length));
    await sim.until(() => starts.length === durations.length);

    const names = [...new Set(hosts + workers)].join("");
    await stopAll(sim, names, gapMs, (name) => signalled.get(name)?.resolve());
    isRestarted = true;
    await restartAll(sim, names);

    assert.deepEqual(starts.toSorted(), [0, 1, 2, 3, 4, 5, 5]);
    for (const { id } of added) {
      const job = await cluster.node.queue(jobs).get(id);
      assert.equal(`${job?.state} ${job?.attempts}`, "completed 1");
    }
    assert.equal((await cluster.node.queue(followUps).status()).totals.added, 5);
  });
}

for (const hosts of sampled(["a", "abc", "abcde"])) {
  extendedScenario(
    `hosts ${hosts} stop under a backlog, and no job repeats`,
    seeded,
    async (sim) => {
      const starts: number[] = [];
      const work = (node: Node) =>
        node.work(jobs, (input) => {
          starts.push(input);
          return sleep(100 + input % 7 * 100);
        }, { concurrency: 4 });
      const cluster = await Cluster.start(sim, hosts);
      await cluster.add("w", work);
      await sim.run(5000);
      await cluster.node.queue(jobs).addMany(many(60));
      await sim.until(() => starts.length >= 10);
      assert.ok(await stopAll(sim, `${hosts}w`, 200) < 5000, "the stop waited for its timeout");
      await restartAll(sim, `${hosts}w`);
      assert.deepEqual(starts.toSorted((a, b) => a - b), many(60).map((it) => it.input));
    },
  );

  extendedScenario(
    `hosts ${hosts} stop, and no step that ends in time repeats`,
    seeded,
    async (sim) => {
      const starts: number[] = [];
      const cluster = await Cluster.start(sim, hosts, (node: Node) => {
        hostCounters(node);
        node.host(flow, (ms, { step }) =>
          step("send", async () => {
            starts.push(ms);
            await sleep(ms);
            return await node.session(counter, `${ms}`).add();
          }));
      });
      const durations = [1000, 2500, 4600];
      await Promise.all(durations.map((ms) => cluster.node.workflow(flow, `${ms}`).start(ms)));
      await sim.until(() => starts.length === durations.length);
      await stopAll(sim, hosts, 200);
      await restartAll(sim, hosts);
      assert.deepEqual(starts.toSorted(), durations);
      for (const ms of durations) {
        assert.equal((await cluster.node.workflow(flow, `${ms}`).get())?.state, "completed");
      }
    },
  );

  scenario(`hosts ${hosts} drain at once if no job runs`, seeded, async (sim) => {
    const cluster = await Cluster.start(sim, hosts);
    await cluster.add("w", (node: Node) => node.work(jobs, () => {}));
    const queue = cluster.node.queue(jobs);
    await queue.result((await queue.add(0)).id);
    await sim.run(1000);
    const sinceMs = sim.now;
    await Promise.all(cluster.hosts.map((it) => it.value.drain()));
    assert.ok(sim.now - sinceMs < 500, `the drain took ${sim.now - sinceMs} ms`);
  });
}

extendedScenario(
  "voters that host nothing stay for the steps of other nodes",
  seeded,
  async (sim) => {
    let starts = 0;
    const host = (node: Node) =>
      node.host(flow, (ms, { step }) => step("send", () => (starts++, sleep(ms))));
    const cluster = await Cluster.start(sim, "abc");
    for (const name of "uvw") await cluster.add(name, host);
    await sim.run(10_000);
    await cluster.node.workflow(flow, "run").start(3000);
    await sim.until(() => starts === 1);
    await stopAll(sim, "abcuvw", 150);
    await restartAll(sim, "abcuvw");
    assert.equal((await cluster.node.workflow(flow, "run").get())?.state, "completed");
    assert.equal(starts, 1);
  },
);

scenario("the only host waits for a long job no longer than its limit", once, async (sim) => {
  let starts = 0;
  const cluster = await Cluster.start(sim, "a");
  await cluster.add("w", (node: Node) => node.work(jobs, () => (starts++, sleep(600_000))));
  await cluster.node.queue(jobs).add(0);
  await sim.until(() => starts === 1);
  const sinceMs = sim.now;
  await cluster.node.drain();
  assert.ok(sim.now - sinceMs < 8000, `the drain took ${sim.now - sinceMs} ms`);
});

extendedScenario(
  "a rolling restart does not wait for the jobs of other nodes",
  seeded,
  async (sim) => {
    let starts = 0;
    const cluster = await Cluster.start(sim, "abc");
    await cluster.add("w", (node: Node) => node.work(jobs, () => (starts++, sleep(600_000))));
    await cluster.node.queue(jobs).add(0);
    await sim.until(() => starts === 1);
    await sim.run(5000);
    for (const name of "abc") {
      const tookMs = await stopAll(sim, name, 0);
      assert.ok(tookMs < 500, `the stop of ${name} took ${tookMs} ms`);
      await sim.restart(name);
      await sim.run(5000);
    }
    assert.equal(starts, 1);
  },
);

for (const blockMs of [0, 1500]) {
  extendedScenario(
    `a job blocks for ${blockMs} ms in a joint stop`,
    { ...once, stopNodes: false },
    async (sim) => {
      const jobs = queueOf();
      const cluster = await Cluster.start(sim, "abc");
      await cluster.node.queue(jobs).status();
      await sim.run(10_000);
      const routes = cluster.node.get(replicationLog).routes("mycnet.queues");
      const primary = cluster.hosts.find((it) => it.name === routes.owner(routes.shardOf("jobs")));
      let starts = 0;
      primary.value.work(jobs, () => (starts++, sleep(2500)));
      const { id } = await cluster.node.queue(jobs).add(0);
      await sim.until(() => starts === 1);
      await sim.run(100);
      if (blockMs > 0) primary.pause(blockMs);
      const others = cluster.hosts.filter((it) => it !== primary).map((it) => it.stop());
      await sim.run(blockMs + 1);
      await Promise.all([...others, primary.stop()]);
      for (const name of "abc") await sim.restart(name);
      await sim.run(25_000);
      const { state, failures } = await cluster.node.queue(jobs).get(id);
      assert.equal(state, "completed", `${state}: ${JSON.stringify(failures)}`);
    },
  );
}

for (const names of ["u", "uabc"]) {
  extendedScenario(
    `adds in flight survive the stop of ${names}`,
    { ...once, stopNodes: false },
    async (sim) => {
      const jobs = queueOf();
      const cluster = await Cluster.start(sim, "abc");
      const queue = (await cluster.add("u")).value.queue(jobs);
      await queue.add(0);
      await sim.run(10_000);
      const adds = Promise.allSettled(many(300).map(() => queue.add(new Uint8Array(200_000))));
      await Promise.all([...names].map((it) => sim.stop(it)));
      const failed = (await adds).filter((it) => it.status === "rejected");
      assert.equal(failed.length, 0, `${failed.length} failed: ${failed[0]?.reason}`);
    },
  );
}
