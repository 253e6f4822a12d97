// Every node describes a drain in the same way, although gossip says only that the node has left.
import assert from "node:assert/strict";
import { views } from "../../../core/contracts/views.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const options = { seeds: 3, runs: 1, stopNodes: false } as const;

function start(sim: Simulation, name: string) {
  return sim.node(
    name,
    simulatedNode({
      node: { type: name === "full" ? "sclerotia" : "rhizomorph" },
      plugins: {
        static: { seeds: [`${sim.network.machine("full").ip}:7000`] },
        swim: { insecure: true },
        raft: false,
      },
    }),
  );
}

/** The state and the health of the node `web`, as a node that starts to watch shows them. */
async function standingAt({ value }: SimNode<Node>): Promise<string> {
  const { state, health } = (await value.get(views).cluster()).nodes.find((it) => it.id === "web")!;
  return `${state}, ${health}`;
}

scenario("a drained node is drained on every node, until it stops", options, async (sim) => {
  const [full, web] = [await start(sim, "full"), await start(sim, "web")];
  const unlinked = await start(sim, "unlinked");
  await sim.run(10_000);
  await web.value.drain();
  await sim.run(120_000);
  const seen = await standingAt(unlinked);
  assert.match(seen, /^drained/);
  for (const node of [full, web]) assert.equal(await standingAt(node), seen, node.value.id);

  await web.stop();
  await sim.run(10_000);
  for (const node of [full, unlinked]) assert.equal(await standingAt(node), "left, healthy");
});

scenario("a drain that nobody has watched is an event after a restart", options, async (sim) => {
  const [full, web] = [await start(sim, "full"), await start(sim, "web")];
  await sim.run(10_000);
  await web.value.drain();
  await sim.run(1000);
  await web.stop();
  await web.start();
  await sim.run(10_000);
  for (const { value } of [full, web]) {
    const events = await Array.fromAsync(value.get(views).events({ tail: 100 }));
    assert.ok(events.some((it) => it.type === "node_drained" && it.node === "web"), value.id);
  }
});
