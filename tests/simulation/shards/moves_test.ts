// Programs that use the replication log directly, while its shards move.
import assert from "node:assert/strict";
import { hostOrders, Orders } from "../../../examples/distributed_query/orders.ts";
import type { Node } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, sleep } from "../queues/fixture.ts";
import { LogWorld } from "./fixture.ts";

const seeded = { seeds: 2, runs: 1 };

scenario(
  "a planned move fails no commit that follows a lookup of the primary",
  seeded,
  async (sim) => {
    const world = await LogWorld.start(sim, "abc", { voters: "v" });
    const [leaver] = world.primaries(0);
    const outcomes: Promise<unknown>[] = [];
    const stopped = sim.stop(leaver);
    while (world.logs.get(leaver).primary(0) !== undefined) {
      outcomes.push(world.append(0, leaver).catch((error) => error));
      await sim.run(0.1);
    }
    await stopped;
    assert.deepEqual((await Promise.all(outcomes)).filter(Boolean), []);
  },
);

scenario("a shard that moves as it gets its first backup fails no commit", seeded, async (sim) => {
  const world = new LogWorld(sim, {
    voters: "v",
    definition: { shards: 16 },
    config: { copies: 2 },
  });
  await world.add("v");
  await sim.run(3000);
  const outcomes: Promise<unknown>[] = [];
  const busy = new Set<unknown>();
  const appendToIdleTerms = () => {
    for (const name of world.hosts) {
      for (let shard = 0; shard < world.shards; shard++) {
        const term = world.logs.get(name).primary(shard);
        if (term === undefined || busy.has(term)) continue;
        busy.add(term);
        const appended = world.append(shard, name).finally(() => busy.delete(term));
        outcomes.push(appended.catch((error) => error));
      }
    }
  };
  // So spaced, a better host arrives while the first one waits for its backup.
  const added = Promise.all(
    [..."abc"].map((name, at) => sim.run(at * 8).then(() => world.add(name))),
  );
  for (const untilMs = sim.now + 500; sim.now < untilMs; await sim.run(0.5)) appendToIdleTerms();
  await added;
  assert.ok(outcomes.length >= world.shards);
  assert.deepEqual((await Promise.all(outcomes)).filter(Boolean).map(String), []);
});

for (const fault of ["stop", "crash", "partition"] as const) {
  extendedScenario(
    `the distributed query stores each order once through a ${fault}`,
    seeded,
    async (sim) => {
      const plugins = { "replication-log": { copies: 2 } };
      const cluster = await Cluster.start(sim, "abc", hostOrders, plugins);
      let isLoaded = true;
      let inserted = 0;
      let total: Promise<number> | undefined;
      const buy = async (orders: Orders, customer: string) => {
        while (isLoaded) {
          await orders.insert([customer, "tea", 1]);
          inserted++;
          await orders.query(customer, "SELECT 1");
          await sleep(150);
        }
      };
      const load = async (orders: Orders) => {
        await Promise.all([..."stuvwxyz"].map((customer) => buy(orders, customer)));
        const rows = await orders.scatter("SELECT count(*) AS count FROM orders");
        return rows.reduce((sum, it) => sum + Number(it.count), 0);
      };
      await cluster.add("w", (node: Node) => {
        total = load(new Orders(node));
        total.catch((error) => sim.fail(`the client gave up: ${error}`));
      });
      await sim.until(() => inserted > 0);
      for (const name of "abc") {
        if (fault === "partition") sim.partition([name], [..."abc".replace(name, "")]);
        else await sim[fault](name);
        await sim.run(4000);
        if (fault === "partition") sim.heal();
        else await sim.restart(name);
        await sim.run(4000);
      }
      isLoaded = false;
      assert.equal(await total, inserted);
    },
  );
}
