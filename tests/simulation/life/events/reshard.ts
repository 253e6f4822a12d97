/** Session types get other shards under load. `interruptedReshard` has a fault in each phase. */
import type { Node } from "../../../../mod.ts";
import { replicationLog, sessions } from "../../../../plugin.ts";
import type { LifeEvent } from "../event.ts";
import type { Life } from "../life.ts";

const types = ["account", "badge", "cart", "diary", "guest", "memo", "note", "pass", "roll"];
/** Its bulk operations fail during a switch, and it gives up the history that they undo from. */
const withHistory = "tally";
const phases = ["preparing", "closing", "copying", "switching", "indexing"];

async function hostedAmong(life: Life, names: string[]) {
  const logs = await life.cluster.anyFullNode().value.get(replicationLog).status();
  return logs.filter((it) => names.includes(it.name));
}

/** Changes the number of a type's shards, and half of the time its partitioning. */
function change(life: Life, node: Node, { name, shards }, options = {}) {
  const { random } = life.sim;
  const count = random.pick([1, 2, 3, 5].filter((it) => it !== shards.length));
  const layout = { shards: count, partitioned: random.pick([true, false]) };
  life.note(`${node.id} reshards ${name} to ${JSON.stringify(layout)}`);
  return node.get(sessions).reshard(name, { ...layout, ...options });
}

export const reshard: LifeEvent = {
  kind: "planned",
  async run(life) {
    const { cluster } = life;
    for (const type of await hostedAmong(life, types)) {
      await life.load.rush();
      const node = await cluster.whenRunning(cluster.anyFullNode());
      using _lock = life.faults.holdLock(cluster.machineOf(node));
      const isDone = await cluster.whileAlive(node, change(life, node, type)).catch((error) => {
        if (!life.isDisturbed && cluster.isServing(node)) throw error;
        life.note(`the resharding has failed: ${error.message}`);
      });
      // A type stays closed until the lock of a node that has failed expires.
      if (!isDone && life.isDisturbed) life.faults.outage()[Symbol.dispose]();
    }
  },
};

export const interruptedReshard: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { sim, cluster } = life;
    for (const phase of phases) {
      const hosted = await hostedAmong(life, [...types, withHistory]);
      if (hosted.length === 0) return;
      using _outage = life.faults.outage();
      const node = cluster.anyFullNode();
      const reached = Promise.withResolvers<void>();
      const onProgress = (report) => report.phase === phase && reached.resolve();
      await life.load.rush();
      void change(life, node.value, sim.random.pick(hosted), { onProgress, dropHistory: true })
        .catch((error) => life.note(`the resharding has failed: ${error.message}`))
        .then(reached.resolve);
      await reached.promise;
      const victim = sim.random.pick([node, cluster.anyHost()]);
      const connections = sim.random.pick(["reset", "silent"] as const);
      const victims = await cluster.crash(victim, { connections });
      await sim.run(sim.random.pick([1000, 20_000]));
      for (const host of victims) await cluster.start(host);
      await life.health.untilGood();
    }
  },
};
