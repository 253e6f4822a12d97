// Each kind of stored work that kills its process is set aside. stored_work_test.ts has the edge cases.
import assert from "node:assert/strict";
import { sampled } from "../../harness/seeds.ts";
import { scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once } from "../queues/fixture.ts";
import { addNeighbours, assertFinished, kinds, setAsideInLog, World } from "./world.ts";

const options = { ...once, stopNodes: false };

/** Health says that work is set aside. Its id is users' data, and so is only in the log. */
function assertReported({ cluster: { reasons } }: World): void {
  assert.match(reasons, /are (set aside|parked|stuck).*see `mycnet/);
  assert.doesNotMatch(reasons, /"bad"/);
}

for (const hosts of sampled(["abc", "a"])) {
  for (const kind of kinds) {
    const name = `on ${hosts.length} hosts, a poison ${kind} is set aside, named and retried`;
    scenario(name, options, async (sim) => {
      const world = await World.start(sim, hosts);
      const neighbours = await addNeighbours(world);
      world.poison.add("bad");
      await world.add(kind, "bad");
      await world.settle();
      const crashes = world.crashes.length;
      assert.ok(crashes === 3 || crashes === 4, `${crashes} crashes`);
      assertFinished(world, neighbours);
      assert.deepEqual(setAsideInLog(sim), ["bad"]);
      assertReported(world);

      // A retry that comes too early costs one more crash.
      assert.equal(await world.retry(kind, "bad"), true);
      await world.settle();
      assert.equal(world.crashes.length, crashes + 1);
      assertReported(world);

      world.poison.clear();
      assert.equal(await world.retry(kind, "bad"), true);
      await sim.until(() => world.finished.has("bad"));
      await assertHeals(sim, world.cluster.hosts, { copies: hosts.length });
    });
  }
}
