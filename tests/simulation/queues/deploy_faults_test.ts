// With two versions of workers and a backlog, random deploys, stops and crashes change no order and
// no limit.
import assert from "node:assert/strict";
import { z } from "zod";
import { WorkerSettings } from "../../../plugins/data/queues/host/worker_settings.ts";
import { Keys } from "../../../plugins/data/queues/state/keys.ts";
import { priorities } from "../../../plugins/data/shared/jobs.ts";
import { simulate } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { scenario, withSeed } from "../harness.ts";
import { Cluster, once, queueOf, sleep } from "./fixture.ts";

const limit = 10;
const perMs = 4000;
const backlog = 500;
const input = z.object({ number: z.int() });
// Only the new version has the limits. One job at a time makes the order exact.
const versions = {
  old: queueOf({ input, attempts: 100 }),
  new: queueOf({ input, attempts: 100, version: 2, concurrency: 1, rate: { limit, per: perMs } }),
};

class World {
  /** The unfinished jobs, in the order in which they must start. */
  jobs = [];
  readonly startTimes = [];
  /** The job whose handler runs, and its worker. */
  running;
  /** Each crash may repeat one job, and make one a suspect, which waits for its backoff. */
  crashes = 0;
  repeats = 0;
  readonly skipped = new Set();

  constructor(readonly sim) {}

  async fill(node) {
    const { random } = this.sim;
    for (let number = 0; number < backlog; number++) {
      const job = { number, version: random.pick(["old", "new"]), rank: random.below(4) };
      await node.queue(versions[job.version]).add({ number }, { priority: priorities[job.rank] });
      this.jobs.push(job);
    }
    this.jobs.sort((a, b) => a.rank - b.rank);
  }

  async run(worker, { number }, { signal }) {
    const { sim } = this;
    if (this.running !== undefined) sim.fail(`broken: ${number} overlaps another job`);
    this.startTimes.push(Date.now());
    // Any interval of one window's length touches at most two windows.
    if (Date.now() - this.startTimes.at(-2 * limit - 1) < perMs - 500) {
      sim.fail("broken: the rate is exceeded");
    }
    this.#checkTurn(worker, number);
    this.running = worker;
    await sleep(sim.random.below(200), signal).finally(() => this.running = undefined);
    this.jobs = this.jobs.filter((it) => it.number !== number);
  }

  #checkTurn(worker, number) {
    const readable = this.jobs.filter((it) => worker === "new" || it.version === "old");
    const position = readable.findIndex((it) => it.number === number);
    if (position < 0) this.repeats++;
    if (this.repeats > this.crashes) this.sim.fail(`broken: ${number} is repeated`);
    for (const job of readable.slice(0, Math.max(0, position))) this.skipped.add(job.number);
    if (this.skipped.size > this.crashes / 2) {
      this.sim.fail(`broken: ${number} overtakes ${[...this.skipped]}`);
    }
  }

  async disturb(victim, fault) {
    this.sim.note(`fault: ${fault} ${victim.name}`);
    if (fault === "stop") await victim.stop();
    else {
      victim.crash({ connections: "reset" });
      this.crashes++;
      if (this.running === victim.name) this.running = undefined;
    }
    await this.sim.run(this.sim.random.below(8000));
    await victim.start();
  }
}

async function underDeploys(sim, faults = ["stop", "crash"]) {
  const world = new World(sim);
  const cluster = await Cluster.start(sim, "abc");
  const { value: user } = await cluster.add("u");
  const queue = user.queue(versions.new);
  await queue.pause();
  const workers = [];
  for (const [name, definition] of Object.entries(versions)) {
    const handler = world.run.bind(world, name);
    workers.push(await cluster.add(name, (it) => it.work(definition, handler, { concurrency: 4 })));
  }
  await world.fill(user);
  await sim.run(5000);
  await queue.resume();
  for (let round = 0; round < 8; round++) {
    await sim.run(4000 + sim.random.below(3000));
    const victim = sim.random.pick([...workers, sim.random.pick(cluster.hosts)]);
    await world.disturb(victim, sim.random.pick(faults));
  }
  await sim.run(10_000);
  const before = world.startTimes.length;
  await sim.run(5 * perMs);
  const starts = world.startTimes.length - before;
  assert.ok(starts >= 4 * limit, `broken: only ${starts} jobs have started in five windows`);
}

scenario(
  "deploys, stops and crashes change no order and no limit",
  { ...once, seeds: 6 },
  underDeploys,
);

const planted = {
  "a job that loses its place": [Keys, "putBack", function (job, _position, since) {
    this.enqueue(job, since);
  }],
  "settings that follow any worker": [WorkerSettings, "offer", (queue, { settings }) => {
    queue.configure({ settings, hasWorkerSettings: true });
  }],
};
for (const [name, [{ prototype }, method, fault]] of sampled(Object.entries(planted))) {
  Deno.test(`the check catches ${name}`, async () => {
    const original = prototype[method];
    using _undo = { [Symbol.dispose]: () => prototype[method] = original };
    prototype[method] = fault;
    await assert.rejects(simulate(withSeed(once, 1), underDeploys), /broken: /);
  });
}
