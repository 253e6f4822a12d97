// Under random faults, each run ends once as if undisturbed, and no effect is lost or repeated.
import assert from "node:assert/strict";
import { requests } from "../../../plugins/data/workflows/host/requests.ts";
import { RunStore } from "../../../plugins/data/workflows/state/store.ts";
import { installProbe } from "../../../plugins/data/workflows/run/probe.ts";
import { idempotencyKeyOf } from "../../../plugins/data/workflows/state/values.ts";
import { simulate } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { DamagedDisk, damages } from "../damaged_disk.ts";
import { extendedScenario, scenario, withSeed } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { Cluster, once } from "./fixture.ts";
import { endings, Shop } from "./shop.ts";

// A simulation replaces the functions of `Deno`.
const { makeTempDirSync, removeSync } = Deno;
const options = { ...once, stopNodes: false };
const faults = "crash blackout damage cut deaf pause full stop reset join deploy".split(" ");

class World {
  readonly disks = {};
  /** The number of attempts of each step whose outcome is committed. */
  readonly stored = new Map();
  readonly upgraded = new Set();
  readonly stack = new DisposableStack();
  onPoint = (_point, _node) => {};

  constructor(readonly sim, readonly shop = new Shop(sim)) {}

  async start() {
    const { sim, stack } = this;
    const folder = makeTempDirSync({ prefix: "mycnet-disks-" });
    stack.defer(() => removeSync(folder, { recursive: true }));
    stack.use(installProbe(this));
    this.program = (node) => {
      (this.disks[node.id] ??= new DamagedDisk(sim, `${folder}/${node.id}`)).mount(node);
      this.shop.host(node, this.upgraded.has(node.id));
    };
    this.cluster = await Cluster.start(sim, "abc", this.program);
    this.user = (await this.cluster.add("u")).value;
    await assertHeals(sim, sim.nodes);
  }

  async perform(owner, task, work) {
    // A host that was paused may still start the earlier attempt that it had stored.
    if (task.spec.work && task.progress.attempts >= this.stored.get(keyOf(owner, task))) {
      this.sim.fail(`broken: the stored step ${task.step.name} of ${owner.record.id} runs again`);
    }
    await this.pass("before", owner, task);
    const end = await work();
    await this.pass("after", owner, task);
    return end;
  }

  settled(owner, task) {
    const key = keyOf(owner, task);
    owner.store.committed().then(() => {
      if (this.stored.has(key)) this.sim.fail(`broken: ${task.step.name} has two outcomes`);
      this.stored.set(key, task.progress.attempts);
      this.pass("stored", owner, task);
    }, () => {});
  }

  pass(phase, { workflow }, { step }) {
    const node = this.sim.nodes.find((it) => it.name === workflow.parts.node);
    this.onPoint(`${phase} ${step.undo ? "undo " : ""}${step.name}`, node);
    if (node.state === "crashed") return new Promise(() => {});
  }

  crash(victim) {
    victim.crash({ connections: this.sim.random.pick(["silent", "reset", "clean"]) });
  }

  async inject(fault: string) {
    const { sim, sim: { random }, cluster: { hosts } } = this;
    const victim = random.pick(hosts);
    const others = sim.nodes.map((it) => it.name).filter((it) => it !== victim.name);
    sim.note(`fault: ${fault} ${victim.name}`);
    if (fault === "cut") sim.partition([victim.name], others);
    else if (fault === "deaf") sim.partitionOneWay(others, [victim.name]);
    else if (fault === "pause") victim.pause(random.below(12_000));
    else if (fault === "full") victim.disk.full = true;
    else if (fault === "stop") await victim.stop();
    else if (fault === "blackout") hosts.forEach((it) => this.crash(it));
    else if (fault === "deploy") await this.deploy();
    else if (fault === "join") {
      const name = `h${hosts.length}`;
      if (this.upgraded.size > 0) this.upgraded.add(name);
      hosts.push(await this.cluster.add(name, this.program));
    } else if (fault === "reset") {
      for (let at = 0; at < 200; at++) {
        await sim.run(20).then(() => sim.reset(victim.name, random.pick(others)));
      }
    } else {
      // Damage to the only copy that is up to date would rightly need an operator.
      if (fault === "damage") await this.whileIdle(() => assertHeals(sim, sim.nodes));
      this.crash(victim);
    }
    if (fault === "damage") {
      const disk = Object.assign(this.disks[victim.name], { node: victim });
      await disk.damage([random.pick(["shard journal", "sessions.db"])], random.pick(damages));
    }
    await sim.run(random.below(9000));
    sim.heal();
    victim.disk.full = false;
    await Promise.all(hosts.filter((it) => it.state !== "running").map((it) => it.start()));
    if (fault === "damage") await this.whileIdle(() => assertHeals(sim, sim.nodes));
  }

  /** Starts no orders during `work`, and then lets some start. */
  async whileIdle(work) {
    this.isIdle = true;
    await work();
    this.isIdle = false;
    await this.sim.run(2000);
  }

  /** Callers use the new version as soon as one host has it. */
  async deploy() {
    for (const host of this.cluster.hosts) {
      await host.stop();
      this.upgraded.add(host.name);
      await host.start();
      await this.sim.run(3000);
    }
  }

  async check() {
    await this.shop.check(this.cluster.node);
    await assertHeals(this.sim, this.sim.nodes);
  }
}

const keyOf = ({ record }, { step, progress }) => idempotencyKeyOf(record, step, progress !== step);

async function underFaults(sim) {
  const world = new World(sim);
  using _stack = world.stack;
  await world.start();
  let isOver = false;
  void (async () => {
    for (; !isOver; await sim.run(sim.random.below(1500))) {
      const version = world.upgraded.size > 0 ? sim.random.pick([1, 2]) : 1;
      if (!world.isIdle) world.shop.order(world.user, sim.random.pick(endings), version);
    }
  })();
  for (let round = 0; round < 4; round++) {
    await sim.run(2000 + sim.random.below(2000));
    // The first faults go round with the seed, so that a few seeds have every kind.
    await world.inject(
      round < 3 ? faults[(3 * sim.seed + round) % faults.length] : sim.random.pick(faults),
    );
  }
  isOver = true;
  await world.check();
}

scenario("every run ends once, as if undisturbed", { ...options, seeds: 13 }, underFaults);

extendedScenario("a host crashes at every point of a run", options, async (sim) => {
  const world = new World(sim);
  using _stack = world.stack;
  await world.start();
  const points = new Set();
  world.onPoint = (point) => points.add(point);
  await world.shop.order(world.user, "failed");
  assert.ok(points.size >= 35, `${points.size} points`);
  let restarted;
  let crashes = 0;
  world.onPoint = (point, node) => {
    // A step that is running in four crashes would be set aside.
    if (restarted || crashes === 3 || !points.delete(point)) return;
    crashes++;
    world.crash(node);
    restarted = sim.run(sim.random.below(3000)).then(node.start).then(() => restarted = undefined);
  };
  for (let orders = 0; points.size > 0; orders++) {
    assert.ok(orders < 50, `not reached: ${[...points]}`);
    crashes = 0;
    await world.shop.order(world.user, "failed");
    await restarted;
  }
  await world.check();
});

let keys = 0;
/** Each replaces a method, and gets the original. */
const planted = {
  "a step whose outcome is not stored": [RunStore.prototype, "saveStep", (save, run, step) => {
    if (step.name !== "charge" || step.endedAt === undefined) save(run, step);
  }],
  "a replay that misses stored steps": [
    RunStore.prototype,
    "steps",
    (steps, run) => steps(run).take(1),
  ],
  "a transaction that forgets its commit": [
    RunStore.prototype,
    "commitKey",
    (key, run) => key(run, keys++),
  ],
  "a signal that is received twice": [
    RunStore.prototype,
    "addSignal",
    (add, ...args) => (add(...args), add(...args)),
  ],
  "a child whose end is lost": [requests, "childEnded", () => null],
};
for (const [name, [target, method, replacement]] of sampled(Object.entries(planted))) {
  Deno.test(`the check catches ${name}`, async () => {
    const original = target[method];
    using _undo = { [Symbol.dispose]: () => target[method] = original };
    target[method] = function (...args) {
      return replacement(original.bind(this), ...args);
    };
    const script = async (sim) => {
      const world = new World(sim);
      using _stack = world.stack;
      await world.start();
      world.onPoint = (point, node) => {
        if (point !== "after pay") return;
        world.onPoint = () => {};
        sim.restart(node.name);
      };
      world.shop.order(world.user, "completed");
      await sim.run(20_000);
      await world.shop.check(world.cluster.node, 0);
    };
    await assert.rejects(simulate(withSeed(options, 1), script), /broken: /);
  });
}
