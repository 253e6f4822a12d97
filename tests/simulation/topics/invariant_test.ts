// A value that is published after `subscribe` has resolved arrives, or a gap follows it promptly.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTopic } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { restartPlugins } from "../../harness/reload.ts";
import { isSample } from "../../harness/seeds.ts";
import { scenario } from "../harness.ts";

const topics = ["one.{key}", "two.{key}"].map((it) =>
  defineTopic(it, z.object({ id: z.int(), pad: z.string() }))
);
const keys = ["a", "b", "c"];
/** How long after the end of the faults every loss must have its gap, in ms. */
const settleMs = 45_000;

/** Nodes that publish and subscribe at random, and the record of what each subscription got. */
class World {
  readonly nodes = [];
  readonly subscriptions = [];
  readonly published = [];
  gapCount = 0;
  /** Orders events within one instant of virtual time. */
  #step = 0;

  constructor(readonly sim) {}

  static async start(sim, size) {
    const world = new World(sim);
    const seeds = ["n0:7000", "n1:7000"];
    for (let at = 0; at < size; at++) {
      const node = { type: at < 2 ? "sclerotia" : "rhizomorph" };
      const plugins = { static: { seeds }, swim: { insecure: true } };
      world.nodes.push(await sim.node(`n${at}`, simulatedNode({ node, plugins })));
    }
    await sim.run(10_000);
    return world;
  }

  /** The process that a random machine runs, if it is up. */
  #process() {
    const machine = this.sim.random.pick(this.nodes);
    return machine.state === "running" ? machine.value : undefined;
  }

  subscribe() {
    const { random } = this.sim;
    const node = this.#process();
    const it = {
      node,
      topic: random.pick(topics),
      key: random.pick([undefined, ...keys]),
      got: new Map(),
      gaps: [],
    };
    const params = it.key === undefined ? {} : { key: it.key };
    const handler = ({ id }, { from }) => {
      assert.ok(!it.got.has(id), `${id} arrived twice`);
      it.got.set(id, from);
    };
    const onGap = ({ from }) => {
      this.gapCount++;
      it.gaps.push({ from, step: this.#step++ });
    };
    node?.subscribe(it.topic, params, handler, { onGap }).then((handle) => {
      this.subscriptions.push({ ...it, handle, sinceStep: this.#step++ });
    }, () => {});
  }

  unsubscribe() {
    const { length } = this.subscriptions;
    const [it] = length > 8 ? this.subscriptions.splice(this.sim.random.below(length), 1) : [];
    void it?.handle[Symbol.asyncDispose]();
  }

  publish() {
    const { random } = this.sim;
    const node = this.#process();
    const it = {
      id: this.#step++,
      topic: random.pick(topics),
      key: random.pick(keys),
      node,
      from: node?.id,
    };
    const value = { id: it.id, pad: "x".repeat(random.pick([0, 0, 0, 30_000])) };
    node?.publish(it.topic, { key: it.key }, value).then(() => this.published.push(it), () => {});
  }

  async work(ms) {
    const { random } = this.sim;
    for (const untilMs = this.sim.now + ms; this.sim.now < untilMs;) {
      this[random.pick(["subscribe", "unsubscribe", "publish", "publish", "publish"])]();
      await this.sim.run(random.pick([0, 1, 20, 200]));
    }
  }

  /** Lists the values that a subscription of a running process lacks, without a later gap. */
  silentLosses() {
    const running = this.nodes.map((it) => it.value);
    return this.subscriptions.filter((it) => running.includes(it.node)).flatMap((it) =>
      this.published
        .filter(({ id, topic, key }) =>
          id > it.sinceStep && topic === it.topic && key === (it.key ?? key)
        )
        .filter((value) => !it.got.has(value.id))
        .filter(({ id, from }) => !it.gaps.some((gap) => gap.from === from && gap.step > id))
        .map(({ id, from }) => `${id} of ${from} has not reached ${it.node.id}`)
    );
  }

  assertOrder() {
    for (const { got } of this.subscriptions) {
      for (const [, ofPublisher] of Map.groupBy(got, ([, from]) => from)) {
        const ids = ofPublisher.map(([id]) => id);
        assert.deepEqual(ids, ids.toSorted((a, b) => a - b));
      }
    }
  }
}

/** Each strikes one node, while the others work. */
const faults = {
  async stall(world, { name }, others) {
    using _cut = world.sim.partition([name], others);
    await world.work(world.sim.random.pick([700, 2500, 7000]));
  },
  async partition(world, { name }, others) {
    using _cut = world.sim.partition([name], others);
    await world.work(4000);
    await world.sim.run(25_000);
    await world.work(2000);
  },
  async slowLink(world, { name }, others) {
    for (const other of others) world.sim.link(name, other, { bytesPerSecond: 30_000 });
    await world.work(4000);
    for (const other of others) world.sim.link(name, other, { bytesPerSecond: 1e9 });
  },
  async reset(world, { name }, others) {
    for (const other of others) world.sim.reset(name, other);
    await world.work(500);
  },
  async crash(world, machine) {
    machine.crash();
    await world.work(1500);
    await machine.start();
  },
  async reload(world, { value: node }) {
    const reloaded = restartPlugins(node);
    await world.work(1000);
    await reloaded;
  },
};

const options = { runs: 1, stopNodes: false, transport: { authentication: "fiat" } } as const;

for (const size of [3, isSample() ? 5 : 30]) {
  scenario(
    `${size} healthy nodes lose no value, and report no gap`,
    { ...options, seeds: 1 },
    async (sim) => {
      const world = await World.start(sim, size);
      await world.work(12_000);
      await sim.run(3000);
      assert.equal(world.gapCount, 0);
      assert.deepEqual(world.silentLosses(), []);
      assert.ok(world.subscriptions.some((it) => it.got.size > 3));
      world.assertOrder();
    },
  );

  scenario(`among ${size} nodes under faults, every lost value has its gap`, {
    ...options,
    seeds: size === 3 ? 3 : 1,
  }, async (sim) => {
    const world = await World.start(sim, size);
    for (const pending = Object.values(faults); pending.length > 0;) {
      const [fault] = pending.splice(sim.random.below(pending.length), 1);
      await world.work(2500);
      const machine = sim.random.pick(world.nodes);
      await fault(world, machine, world.nodes.filter((it) => it !== machine).map((it) => it.name));
    }
    await sim.run(settleMs);
    assert.deepEqual(world.silentLosses(), []);
    assert.ok(world.gapCount > 0);
    world.assertOrder();
  });
}
