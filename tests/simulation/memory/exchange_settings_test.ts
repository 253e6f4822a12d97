// The settings of the memory exchange, between a primary and a backup with a direct and a relayed path.
import assert from "node:assert/strict";
import { replication } from "../../../core/contracts/memory.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

// The simulator has no TLS to run inside the tunnel of a relay.
const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" }, maxVirtualMs: 3_600_000 };
const bytes = 1 << 20;

async function start(sim: Simulation, settings: object) {
  const names = ["a", "relay", "x", "y"];
  const nodes = {};
  for (const name of names) {
    const holder = {
      "replication": { tracking: "comparison" },
      "memory-exchange": { maxConnectionsPerNode: 1, compression: "never", ...settings },
    };
    const plugins = {
      static: { seeds: names.map((it) => `${it}:7000`) },
      policy: { allow: [{ types: ["rhizomorph"], hold: ["*"] }] },
      raft: { bootstrap: name === "a" },
      relay: { forward: name === "relay" },
      ...["x", "y"].includes(name) && holder,
    };
    const node = { type: name === "a" ? "sclerotia" : "rhizomorph" };
    nodes[name] = (await sim.node(name, simulatedNode({ node, plugins }))).value;
  }
  await sim.run(3000);
  const region = await nodes.x.memory("orders", { bytes, backup: "y" });
  await sim.run(3000);
  const words = new Uint32Array(region.bytes.buffer, region.bytes.byteOffset, bytes / 4);
  async function paths() {
    const [{ status }] = await nodes.x.get(replication).list();
    const { ways } = status.channel;
    const find = (isRelayed) => ways.find((it) => it.address.startsWith("relay") === isRelayed);
    return { direct: find(false), relayed: find(true) };
  }
  async function write(times: number): Promise<void> {
    for (let count = 0; count < times; count++) {
      // The links to the relay would compress a pattern.
      for (let at = 0; at < words.length; at++) words[at] = sim.random.u32();
      await region.commit();
    }
  }
  return { paths, write };
}

for (const loadBalancing of ["adaptive_bandwidth", "weighted", "least_connections"]) {
  scenario(`${loadBalancing} uses both paths, and the wider one more`, once, async (sim) => {
    const { paths, write } = await start(sim, { loadBalancing });
    sim.link("x", "y", { bytesPerSecond: 2e6 });
    sim.link("x", "relay", { bytesPerSecond: 6e6 });
    await write(3);
    const before = await paths();
    const sinceMs = performance.now();
    await write(10);
    const bytesPerSecond = 10 * bytes / (performance.now() - sinceMs) * 1000;
    const after = await paths();
    const [direct, relayed] = ["direct", "relayed"].map((it) => after[it].bytes - before[it].bytes);
    assert.ok(direct > bytes && relayed > 1.5 * direct, `${direct} and ${relayed} bytes`);
    assert.ok(bytesPerSecond > 6e6, `${bytesPerSecond} bytes per second`);
  });
}

for (const [maxLatency, health] of [["20ms", "degraded"], ["200ms", "healthy"]]) {
  scenario(
    `a path of 60 ms is ${health} under a maxLatency of ${maxLatency}`,
    once,
    async (sim) => {
      const failureThresholds = { maxLatency, consecutiveFailures: 10 };
      const { paths, write } = await start(sim, { failureThresholds });
      sim.link("x", "y", { delay: { kind: "constant", ms: 30 } });
      await sim.run(10_000);
      await write(1);
      const { direct, relayed } = await paths();
      assert.deepEqual([direct.health, relayed.health], [health, "healthy"]);
    },
  );
}

for (const [consecutiveFailures, health] of [[3, "failed"], [20, "degraded"]]) {
  scenario(
    `after 1 s of silence and ${consecutiveFailures} checks a path is ${health}`,
    once,
    async (sim) => {
      const { paths, write } = await start(sim, { failureThresholds: { consecutiveFailures } });
      sim.partition(["x"], ["y"]);
      await Promise.all([write(1), sim.run(1000)]);
      assert.equal((await paths()).direct.health, health);
    },
  );
}

for (const [maxPacketLoss, health] of [[0.01, "degraded"], [0.5, "healthy"]]) {
  scenario(
    `a path that has missed checks is ${health} under ${maxPacketLoss}`,
    once,
    async (sim) => {
      const { paths } = await start(sim, { failureThresholds: { maxPacketLoss } });
      sim.partition(["x"], ["y"]);
      await sim.run(1000);
      sim.heal();
      await sim.run(5000);
      assert.equal((await paths()).direct.health, health);
    },
  );
}

const recoveries = [
  // Dials follow after about 1, 2, 3 s and so on.
  { recovery: { retryInterval: "1s", backoffMultiplier: 1, maxRetryAttempts: 100 }, waitS: [0, 7] },
  // After about 2 s, 20 s and 200 s.
  {
    recovery: { retryInterval: "2s", backoffMultiplier: 10, maxRetryAttempts: 100 },
    waitS: [100, 200],
  },
  // After two failures, dialling pauses for ten minutes.
  {
    recovery: { retryInterval: "1s", backoffMultiplier: 1, maxRetryAttempts: 2 },
    waitS: [400, 600],
  },
];

for (const { recovery, waitS: [least, most] } of recoveries) {
  const declare = least === 0 ? scenario : extendedScenario;
  declare(
    `a lost path returns ${least} to ${most} s after a cut of a minute`,
    once,
    async (sim) => {
      const { paths, write } = await start(sim, { recovery, healthCheckInterval: "1s" });
      sim.partition(["x"], ["y"]);
      sim.reset("x", "y");
      await sim.run(60_000);
      await write(1);
      sim.heal();
      let seconds = 0;
      while ((await paths()).direct.links === 0 && seconds <= most) {
        await sim.run(1000);
        seconds++;
      }
      assert.ok(seconds >= least && seconds <= most, `${seconds} s`);
    },
  );
}
