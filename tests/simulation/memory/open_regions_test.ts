// A stop, a drain or a leave does not break a program that uses a region, and a leave still ends.
import assert from "node:assert/strict";
import { z } from "zod";
import { holders } from "../../../core/contracts/holders.ts";
import { replication } from "../../../core/contracts/memory.ts";
import { untilAborted } from "../../../core/kit/timeout.ts";
import { capability, definePlugin } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { bytes, Site } from "./site.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const plugin = {
  name: "app",
  summary: "A part of the program.",
  provides: capability("app"),
  needs: { replication },
  config: z.strictObject({}),
};

function standBy(site: Site) {
  return site.nodes.y.value.memory("orders", { bytes, wait: Infinity });
}

for (const isWatched of [false, true]) {
  const program = `a program that ${isWatched ? "reads" : "ignores"} the signal`;
  scenario(`${program} commits after a drain and in a stop`, once, async (sim) => {
    let shutDown: (() => Promise<unknown>) | undefined = undefined;
    const app = definePlugin({
      ...plugin,
      setup: ({ own }) => own({ [Symbol.asyncDispose]: async () => void await shutDown?.() }),
    });
    const site = await Site.start(sim, "xyz", { app });
    const region = await site.write();
    if (isWatched) region.signal.throwIfAborted();
    const successor = standBy(site);
    await sim.run(1000);
    await site.drain("x");
    await sim.run(isWatched ? 1000 : 10_000);
    await region.commit();
    region.bytes[0] = 8;
    shutDown = () => region.commit();
    await site.stop("x");
    shutDown = undefined;
    assert.equal((await successor).bytes[0], 8);
  });

  scenario(`${program} keeps its region if a leave is refused`, once, async (sim) => {
    const app = definePlugin({
      ...plugin,
      setup: ({ contribute }) =>
        contribute(holders, {
          stage: "output",
          holdings: () => [],
          handOver: ({ operation }) => assert.notEqual(operation, "leave", "not now"),
        }),
    });
    const site = await Site.start(sim, "xyz", { app });
    const region = await site.write();
    if (isWatched) region.signal.throwIfAborted();
    await assert.rejects(site.operator.leave("x", false), /not now/);
    await sim.run(6000);
    await region.commit();
  });
}

scenario("a drained node's leave commits a region with commitEvery", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const region = await site.write({ commitEvery: "1h" });
  await site.drain("x");
  region.bytes[0] = 8;
  await site.leave("x");
  assert.equal(await site.holders(), "yz");
  assert.equal((await standBy(site)).bytes[0], 8);
});

for (const caller of ["operator", "program"]) {
  for (const when of ["now and then", "at each abort"]) {
    scenario(`the ${caller}'s leave moves a region that is opened ${when}`, once, async (sim) => {
      const site = await Site.start(sim, "xyz");
      const node = site.nodes.x.value;
      await (await site.write())[Symbol.asyncDispose]();
      site.slowCopy(10);
      const use = async () => {
        while (true) {
          if (when === "now and then") await sim.run(3000);
          await using region = await node.memory("orders", { bytes });
          await (when === "now and then" ? region.commit() : untilAborted(region.signal));
        }
      };
      const ended = assert.rejects(use(), { code: "closed" });
      await sim.run(500);
      const left = caller === "operator" ? site.leave("x") : node.cluster.leave();
      await Promise.race([Promise.all([left, ended]), sim.run(30_000)]);
      assert.equal(await site.holders(), "yz");
    });
  }
}

scenario("a second caller does not close a region that is about to move", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  const region = await site.write();
  const aborted = untilAborted(region.signal);
  const successor = standBy(site);
  await sim.run(1000);
  const drained = site.drain("x");
  await aborted;
  const second = site.nodes.x.value.memory("orders", { bytes });
  await sim.run(100);
  await region.commit();
  await region[Symbol.asyncDispose]();
  await assert.rejects(second, { code: "lock_held" });
  await Promise.all([drained, successor]);
});

extendedScenario("a leave is refused if its copy keeps failing midway", once, async (sim) => {
  const site = await Site.start(sim, "xyz");
  await site.write();
  site.slowCopy(60);
  await site.operator.leave("y", false);
  for (let round = 0; round < 10; round++) {
    await sim.run(6000);
    await sim.restart("z");
  }
  assert.match((await site.operator.report("y")).leaveRefusal ?? "", /cannot leave.*"orders"/);
});
