// Under random faults, no job is lost or completed twice, keys keep their order, and limits hold.
import assert from "node:assert/strict";
import { Workers } from "../../../plugins/data/queues/host/workers.ts";
import { JobRun } from "../../../plugins/data/queues/worker/job_run.ts";
import { Keys } from "../../../plugins/data/queues/state/keys.ts";
import { Outbox } from "../../../plugins/data/shards/outbox/outbox.ts";
import { Term } from "../../../plugins/data/shards/term/term.ts";
import { simulate } from "../../../simulation.ts";
import { DamagedDisk, damages } from "../damaged_disk.ts";
import { sampled } from "../../harness/seeds.ts";
import { scenario, withSeed } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Cluster, hostOrders, once, order, queueOf, sleep } from "./fixture.ts";

// A simulation replaces the functions of `Deno`.
const { makeTempDirSync, removeSync } = Deno;
const options = { ...once, stopNodes: false };
const concurrency = 3;
// Jobs are not kept, so that nothing but the protocol prevents a duplicate.
const jobs = queueOf({ attempts: 1000, backoff: "10ms", concurrency, keep: { count: 0 } });

/** Each way of adding has a key, whose jobs are numbered. */
const adders = {
  direct: (node, input, key) => node.queue(jobs).add(input, { key }),
  second: (node, input, key) => node.queue(jobs).add(input, { key }),
  handler: (node, input, key) =>
    node.session(order, "ada").place({ input, key }, { timeout: "60s" }),
  transaction: (node, input, key) =>
    node.transaction(async (tx) => {
      await tx.session(order, "bob").count();
      await tx.queue(jobs).add(input, { key });
    }),
};

class World {
  readonly acknowledged = [];
  readonly succeeded = new Set();
  readonly running = new Set();
  readonly latest = {};
  readonly disks = {};

  constructor(readonly sim) {}

  async run(node, number, { key, signal }) {
    const { sim, running, latest } = this;
    if (running.values().some((it) => it.key === key)) {
      sim.fail(`broken: two jobs of ${key} overlap`);
    }
    if (number < latest[key]) {
      sim.fail(`broken: ${key} ${number} runs after ${latest[key]}`);
    }
    const run = { node, key };
    if (running.add(run).size > concurrency) {
      sim.fail("broken: too many jobs run");
    }
    latest[key] = number;
    await sleep(sim.random.chance(0.03) ? 8000 : sim.random.below(100), signal)
      .finally(() => running.delete(run));
    assert.ok(sim.random.chance(0.9));
    this.succeeded.add(`${key} ${number}`);
  }

  async add(node, key, isOver) {
    for (let number = 0; !isOver(); number++) {
      await adders[key](node, number, key).then(
        () => this.acknowledged.push(`${key} ${number}`),
        () => {},
      );
      await this.sim.run(this.sim.random.below(600));
    }
  }

  async inject(fault: string, victim) {
    const { sim, sim: { random } } = this;
    const disk = this.disks[victim.name];
    const others = sim.nodes.map((it) => it.name).filter((it) => it !== victim.name);
    sim.note(`fault: ${fault} ${victim.name}`);
    if (fault === "cut") sim.partition([victim.name], others);
    else if (fault === "deaf") sim.partitionOneWay(others, [victim.name]);
    else if (fault === "full") victim.disk.full = true;
    else if (fault === "stop") await victim.stop();
    else if (fault === "reset") {
      for (let at = 0; at < 200; at++) {
        await sim.run(20).then(() => sim.reset(random.pick([..."abc"]), "u"));
      }
    } else victim.crash({ connections: random.pick(["silent", "reset", "clean"]) });
    if (victim.state !== "running") {
      for (const it of this.running) {
        if (it.node === victim.name) this.running.delete(it);
      }
    }
    if (fault === "damage" && disk) {
      disk.node = victim;
      await disk.damage([random.pick(["shard journal", "sessions.db"])], random.pick(damages));
    }
    await sim.run(random.below(9000));
    sim.heal();
    victim.disk.full = false;
    if (victim.state !== "running") await victim.start();
    if (fault === "damage") await assertHeals(sim, sim.nodes);
  }
}

async function underFaults(
  sim,
  faults = ["crash", "damage", "cut", "deaf", "full", "stop", "reset"],
  victims = "abcvw",
) {
  const world = new World(sim);
  const folder = makeTempDirSync({ prefix: "mycnet-disks-" });
  using _folder = { [Symbol.dispose]: () => removeSync(folder, { recursive: true }) };
  const cluster = await Cluster.start(sim, "abc", (node) => {
    (world.disks[node.id] ??= new DamagedDisk(sim, `${folder}/${node.id}`))
      .mount(node);
    hostOrders(node, jobs);
  });
  for (const name of "vw") {
    await cluster.add(
      name,
      (node) => node.work(jobs, world.run.bind(world, name), { concurrency: 2 }),
    );
  }
  const { value: user } = await cluster.add("u");
  await user.queue(jobs).status();
  await assertHeals(sim, sim.nodes);
  let isOver = false;
  const load = Promise.all(Object.keys(adders).map((key) => world.add(user, key, () => isOver)));
  for (let round = 0; round < 6; round++) {
    await sim.run(sim.random.below(3000));
    await world.inject(
      sim.random.pick(faults),
      sim.random.pick(sim.nodes.filter((it) => victims.includes(it.name))),
    );
  }
  isOver = true;
  await load;
  await assertHeals(sim, sim.nodes);
  let totals;
  for (let polls = 0; !totals || totals.completed < totals.added; polls++) {
    assert.ok(polls < 20, `broken: jobs do not end: ${JSON.stringify(totals)}`);
    await sim.run(10_000);
    ({ totals } = await user.queue(jobs).status());
  }
  assert.ok(world.acknowledged.length > 50);
  assert.deepEqual(
    world.acknowledged.filter((it) => !world.succeeded.has(it)),
    [],
    "broken: jobs are lost",
  );
  assert.equal(totals.completed, world.succeeded.size, "broken: a job was completed twice");
}

scenario("every job ends once, in order and within the limits", {
  ...options,
  seeds: 10,
}, underFaults);

const planted = {
  "a worker that outlives its lease": [JobRun, "abort", "cut", "vw"],
  "a primary that keeps a dead worker's jobs": [Workers, "recover", "crash", "vw"],
  "a key that is never passed on": [Keys, "release", "stop", "v"],
  "an outbox that delivers nothing": [Outbox, "committed", "stop", "v"],
  "an add that runs again when it is retried": [Term, "resultOf", "reset", "a"],
};
for (
  const [name, [{ prototype }, method, fault, victims]] of sampled(Object.entries(planted))
) {
  Deno.test(`the check catches ${name}`, async () => {
    const original = prototype[method];
    using _undo = { [Symbol.dispose]: () => prototype[method] = original };
    prototype[method] = () => {};
    await assert.rejects(async () => {
      for (let seed = 1; seed <= 10; seed++) {
        await simulate(withSeed(options, seed), (sim) => underFaults(sim, [fault], victims));
      }
    }, /broken: /);
  });
}
