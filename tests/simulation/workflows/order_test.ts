// Callers commit work in every way and act on it at once, from changing nodes. Whatever happens to
// the hosts, the outcome must be that of doing each caller's requests one after another.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, queueOf, workflowOf } from "./fixture.ts";

const jobs = queueOf({ attempts: 10 });
const versions = [1, 2].map((version) => workflowOf({ version, shards: 3 }));
const [flow] = versions;
const desk = defineSession("desk", {
  version: 1,
  shards: 3,
  state: z.int(),
  methods: { send: { input: z.any(), output: z.void() } },
});
const length = 4;

/** Carries out a piece of work with a node, a transaction or a handler's context. */
function perform(sender, { kind, id, value, options }) {
  if (kind === "add") return sender.queue(jobs).add(value, options);
  const run = sender.workflow(flow, id);
  return kind === "start" ? run.start(value) : run.signal("go", value);
}

const ways = {
  direct: (node, work) => perform(node, work),
  handler: (node, work, key) => node.session(desk, key).send(work),
  transaction: (node, work, key) =>
    node.transaction(async (tx) => {
      await tx.session(desk, key).send(null);
      await perform(tx, work);
    }),
  "deciding handler": (node, work, key) =>
    node.transaction(async (tx) => {
      await tx.session(desk, key).send(work);
      await tx.session(desk, `${key}+`).send(null);
    }),
  "prepared handler": (node, work, key) =>
    node.transaction(async (tx) => {
      await tx.session(desk, `${key}+`).send(null);
      await tx.session(desk, key).send(work);
    }),
};

class World {
  /** The inputs of the jobs that have started, by key. */
  readonly started = new Map<string, Set<number>>();
  /** The checks of the stories that have ended without an error. */
  readonly checks: (() => Promise<void>)[] = [];
  release = 1;
  cluster!: Cluster;
  callers = [];
  stories = 0;

  constructor(readonly sim) {}

  readonly program = (node) => {
    node.host(desk, {
      create: () => 0,
      send(work, context) {
        context.state++;
        if (work !== null) perform(context, work);
      },
    });
    for (const version of versions.slice(0, this.release)) {
      node.host(version, async (_, run) => {
        const received = [];
        while (received.length < length) received.push(await run.signal("go"));
        return received;
      });
    }
  };

  get node() {
    return this.sim.random.pick(this.callers).value;
  }

  commit(story: string, work) {
    const way = this.sim.random.pick(Object.values(ways));
    const key = `${story}/${this.sim.random.pick(["x", "y"])}`;
    return way(this.node, work, key);
  }
}

const inOrder = Array.from({ length }, (_, at) => at);

/** Each makes its requests, and returns the check of their outcome. */
const stories = {
  async signals(world: World, id: string) {
    await world.commit(id, { kind: "start", id, value: null });
    for (const value of inOrder) await world.commit(id, { kind: "signal", id, value });
    return async () => assert.deepEqual(await world.node.workflow(flow, id).result(), inOrder, id);
  },
  async cancelledRun(world: World, id: string) {
    await world.commit(id, { kind: "start", id, value: null });
    const isCancelled = await world.node.workflow(flow, id).cancel();
    return () => assert.ok(isCancelled, id);
  },
  async jobsOfOneKey(world: World, key: string) {
    for (const value of inOrder) await world.commit(key, { kind: "add", value, options: { key } });
    return () => assert.deepEqual([...world.started.get(key)!], inOrder, key);
  },
  async replacedJob(world: World, id: string) {
    const options = { id, replace: true };
    await world.commit(id, { kind: "add", value: "old", options: { ...options, delay: "1h" } });
    await world.commit(id, { kind: "add", value: "new", options });
    const result = await world.node.queue(jobs).result(id, { timeout: "1m" });
    await world.commit(id, { kind: "add", value: "newer", options });
    const next = await world.node.queue(jobs).result(id, { timeout: "1m" });
    return () => assert.deepEqual([result, next], ["new", "newer"], id);
  },
  async cancelledJob(world: World, id: string) {
    await world.commit(id, { kind: "add", value: null, options: { id, delay: "1h" } });
    const isCancelled = await world.node.queue(jobs).cancel(id);
    return () => assert.ok(isCancelled, id);
  },
};

async function deploy(world: World, release: number) {
  world.release = release;
  for (const host of world.cluster.hosts) {
    await host.stop();
    await host.start();
    await world.sim.run(8000);
  }
}

const events = {
  async failover({ sim, cluster }: World) {
    const host = sim.random.pick(cluster.hosts);
    host.crash({ connections: sim.random.pick(["reset", "clean", "silent"]) });
    await sim.run(8000);
    await host.start();
    await sim.run(15_000);
  },
  async "deploy and rollback"(world: World) {
    await deploy(world, 2);
    await deploy(world, 1);
  },
  async "restore of the senders"({ sim, cluster }: World) {
    const { take, restore } = cluster.node.get(backups);
    const file = await Array.fromAsync(take());
    await sim.run(2000);
    await restore(() => file, { overwrite: true, types: [desk.name] });
    await sim.run(2000);
  },
};

for (const [name, event] of Object.entries(events)) {
  scenario(
    `committed work keeps its order beside a ${name}`,
    { ...once, seeds: 10 },
    async (sim) => {
      const world = new World(sim);
      world.cluster = await Cluster.start(sim, "abc", world.program);
      const work = (node) =>
        node.work(jobs, (input, { key }) => {
          if (key !== undefined) world.started.getOrInsert(key, new Set()).add(input);
          return input;
        }, { concurrency: 8 });
      world.callers = [await world.cluster.add("v", work), await world.cluster.add("w")];
      await sim.run(5000);

      let isOver = false;
      const caller = async (kind: string) => {
        while (!isOver) {
          // After an error, the caller does not know what it has committed.
          const check = await stories[kind](world, `${kind}-${world.stories++}`).catch((error) => {
            assert.notEqual(error.code, "not_found", error.message);
          });
          if (check !== undefined) world.checks.push(check);
          await sim.run(sim.random.float() * 600);
        }
      };
      const callers = Object.keys(stories).map((kind) => sim.track(kind, caller(kind)));
      await sim.run(3000);
      await event(world);
      isOver = true;
      await Promise.all(callers);
      await sim.run(15_000);

      assert.ok(world.checks.length > world.stories / 2, `${world.checks.length} stories ended`);
      for (const check of world.checks) await check();
    },
  );
}
