// Simulated clusters in which some nodes run the code of the previous release.
import { simulate, simulatedNode } from "../../simulation.ts";
import { seedsFor } from "../harness/seeds.ts";
import { once, SessionWorld } from "../simulation/sessions/fixture.ts";
import {
  checkOrderThroughFaults,
  pipelinedList,
  slowDownCaller,
} from "../simulation/sessions/ordered_calls.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

for (const older of [["a", "b"], ["c", "user"]]) {
  const title = `async calls keep their order and outcome with older code on ${
    older.join(" and ")
  }`;
  Deno.test(title, async () => {
    await using release = await Runtime.of(previousRelease);
    const old = await import(`file://${release.path}simulation.ts`);
    for (const seed of seedsFor(1)) {
      await simulate({ seed, runs: 1, maxVirtualMs: once.maxVirtualMs }, async (sim) => {
        const world = new SessionWorld(sim);
        world.definition = pipelinedList;
        world.runtimeOf = (name) => older.includes(name) ? old.simulatedNode : simulatedNode;
        await world.start("abc");
        slowDownCaller(world);
        await checkOrderThroughFaults(world);
      });
    }
  });
}
