// A caller of the previous release follows a resharding.
import assert from "node:assert/strict";
import { simulate } from "../../simulation.ts";
import { account, keysOf, World } from "../simulation/reshard/fixture.ts";
import { once } from "../simulation/sessions/fixture.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const keys = keysOf(8);

Deno.test("a caller of the previous release finds its sessions after a resharding", async () => {
  await using release = await Runtime.of(previousRelease);
  const old = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, maxVirtualMs: once.maxVirtualMs }, async (sim) => {
    const plugins = {
      static: { seeds: ["a:7000"] },
      raft: true,
      policy: { allow: [{ nodes: ["old"], read: ["sessions"] }] },
    };
    const world = await World.start(sim, "a", account, "a", plugins);
    const start = old.simulatedNode({ node: { type: "rhizomorph" }, plugins });
    const caller = (await sim.node("old", start)).value;
    await sim.run(2000);
    for (const key of keys) await caller.session(account, key).add(1);

    await world.reshard({ shards: 5, partitioned: true });
    assert.equal(await caller.sessions(account).count(), keys.length);
    for (const key of keys) assert.equal(await caller.session(account, key).balance(), 1);
    await world.assertSwept(5);
    await world.assertBalances(keys, 1);
  });
});
