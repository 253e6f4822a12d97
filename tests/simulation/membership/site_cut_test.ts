// Nodes agree on who is alive while two sites cannot reach each other, and also without gossip.
import assert from "node:assert/strict";
import { peers } from "../../../core/mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;

extendedScenario("no node is declared dead in a cut between two other sites", once, async (sim) => {
  const ams = ["ams1", "ams2", "ams3"];
  const nyc = ["nyc1", "nyc2", "nyc3"];
  const plugins = { swim: { insecure: true }, static: { seeds: ["sfo1:7000"] } };
  let failures: string[] = [];
  for (const name of ["sfo1", ...ams, ...nyc]) {
    const start = simulatedNode({ node: { datacenter: name.slice(0, 3) }, plugins });
    const { value: node } = await sim.node(name, start);
    node.membership!.onMember(({ type, member }) => {
      if (type === "failed") failures.push(`${name}: ${member.id}`);
    });
  }
  await sim.run(20_000);
  sim.partition(ams, nyc);
  await sim.run(60_000);
  assert.deepEqual(failures.filter((it) => it.startsWith("sfo1")), []);

  // By now the hub vouches for all, so the nodes without a link to each other agree too.
  failures = [];
  await sim.run(120_000);
  assert.deepEqual(failures, []);

  sim.crash("nyc2", { connections: "silent" });
  await sim.until(() => failures.length === 6, 40_000);
  assert.ok(failures.every((it) => it.endsWith("nyc2")));
});

scenario("an unlinked worker is listed as healthy until a dial fails", once, async (sim) => {
  const plugins = { static: { seeds: ["hub:7000"] }, services: {} };
  const minimal = (type: "sclerotia" | "rhizomorph") =>
    simulatedNode({ defaults: false, node: { type }, plugins });
  await sim.node("hub", minimal("sclerotia"));
  const { value: full } = await sim.node("full", minimal("sclerotia"));
  await sim.node("worker", minimal("rhizomorph"));
  const listed = () => full.members().find((it) => it.id === "worker");
  await sim.until(() => listed() !== undefined);
  assert.deepEqual([listed()?.type, listed()?.health], ["rhizomorph", "healthy"]);

  sim.partition(["full"], ["worker"]);
  await assert.rejects(full.get(peers).connect("worker"));
  await sim.until(() => listed()?.health === "unhealthy");
});
