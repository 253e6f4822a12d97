import assert from "node:assert/strict";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const plugins = {
  "raft": true,
  "static": { seeds: ["box:7000"] },
  "replication": { tracking: "comparison" },
};

scenario(
  "a region's backup leaves the primary's machine, also for a standby",
  once,
  async (sim) => {
    const start = async (name: string, machine: string, port = 7000) => {
      const node = { bindAddress: `0.0.0.0:${port}` };
      return (await sim.node(name, simulatedNode({ node, plugins }), { machine })).value;
    };
    const a = await start("a", "box");
    const b = await start("b", "box", 7001);
    await sim.run(3000);
    const region = await a.memory("data", { bytes: 65_536, requireBackup: true });
    const standby = b.memory("data", { bytes: 65_536, wait: Infinity });
    region.bytes[0] = 7;
    await region.commit();
    assert.equal(region.backup, "b");

    await start("c", "other");
    await sim.until(() => region.backup === "c", 40_000);
    for (let second = 0; second < 10; second++) {
      await sim.run(1000);
      assert.equal(region.backup, "c");
    }
    await sim.nodes[0].stop();
    assert.equal((await standby).bytes[0], 7);
  },
);
