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

Deno.test("a heap with a fingerprint outlives stops beside an older holder", async (t) => {
  await using release = await Runtime.of(previousRelease);
  const { simulatedNode } = await import(`file://${release.path}simulation.ts`);
  for (const [older, stopped] of [["y", "y"], ["y", "yx"], ["x", "yx"]]) {
    await t.step(`older code on ${older}, and stops of ${stopped}`, async () => {
      await simulate({ seed: 1, runs: 1 }, async (sim) => {
        const site = await Site.start(sim, "xy", {}, { [older]: simulatedNode });
        const counts: number[] = [];
        const countOn = async (name: string) => {
          const options = { bytes: "128Ki", version: "1", saveOnStop: true, requireBackup: true };
          const module = Uint8Array.of(1);
          const before = counts.length;
          const { value } = site.nodes[name];
          await using _hosted = value.hostRegion("orders", { ...options, module }, async (it) => {
            const memory = new WebAssembly.Memory({ initial: 1 });
            it.attach(memory);
            counts.push(await it.update(() => ++new Uint8Array(memory.buffer)[0]));
          });
          await sim.until(() => counts.length > before, 60_000);
        };
        await countOn("x");
        for (const name of stopped) await site.stop(name);
        for (const name of stopped) {
          await sim.restart(name);
          await sim.run(10_000);
        }
        for (const name of "yx") await countOn(name);
        assert.deepEqual(counts, [1, 2, 3]);
      });
    });
  }
});
