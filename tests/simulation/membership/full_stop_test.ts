// Nodes that stop together remember each other, although each hears the others leave.
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const plugins = { file: {}, swim: { insecure: true }, static: { seeds: ["a:7000"] } };

scenario(
  "after a stop of all, nodes meet without their seed",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const nodes = [];
    for (const id of "abc") nodes.push(await sim.node(id, simulatedNode({ plugins })));
    const [, b, c] = nodes;
    await sim.run(10_000);
    // Their leaves cross on the network.
    sim.network.setDefault({ delay: { kind: "constant", ms: 100 } });
    await Promise.all([b, c].map((it) => it.value.drain()));
    await sim.run(3000);
    await Promise.all(nodes.map((it) => it.stop()));
    for (const it of [b, c]) await it.start();
    await sim.until(() => b.value.membership.member("c")?.state === "alive", 10_000);
  },
);
