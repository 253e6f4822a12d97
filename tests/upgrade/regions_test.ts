// Regions move in a simulated cluster in which some holders run the previous release.
import assert from "node:assert/strict";
import { simulate } from "../../simulation.ts";
import { Site } from "../simulation/memory/site.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("beside an older release, a region can be saved and loaded", async () => {
  await using release = await Runtime.of(previousRelease);
  const { simulatedNode } = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const site = await Site.start(sim, "xy", {}, { a: simulatedNode, y: simulatedNode });
    await (await site.write())[Symbol.asyncDispose]();
    const file = await site.save("x");
    await site.assertIntact("y");
    await site.load("y", await site.save("x"), { overwrite: true });
    await site.assertIntact("y");
    await site.load("x", file, { overwrite: true });
    assert.equal(await site.holders(), "xy");
    await site.assertIntact("y");
  });
});

Deno.test("a region's primary departs beside an older successor or spare", async (t) => {
  await using release = await Runtime.of(previousRelease);
  const { simulatedNode } = await import(`file://${release.path}simulation.ts`);
  for (const older of "yz") {
    for (const operation of ["stop", "leave"] as const) {
      await t.step(`a ${operation}, with older code on ${older}`, async () => {
        await simulate({ seed: 1, runs: 1 }, async (sim) => {
          const site = await Site.start(sim, "xyz", {}, { [older]: simulatedNode });
          await using _load = await site.sellTickets();
          await site[operation]("x");
          await sim.run(2000);
          assert.equal(await site.holders(), "yz");
        });
      });
    }
  }
});
