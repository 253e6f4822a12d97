/** The nodes whose work is counted, all in this process. */
import { createNode, type Node } from "../../mod.ts";
import { replicationLog } from "../../plugin.ts";
import { costNodes } from "./rows.ts";
import type { SteppedClock } from "./stepped_clock.ts";

const copies = 3;
/** How long no shard may have moved, in ms. */
const settledMs = 2000;

/** Starts the nodes of {@linkcode costNodes}, in that order. */
export async function startNodes(stateDir: string, clock: SteppedClock): Promise<Node[]> {
  const nodes: Node[] = [];
  for (const { id, type } of costNodes) {
    const node = await createNode({
      config: false,
      host: clock.createHost(),
      node: { id, type, cluster: "bench", stateDir, bindAddress: "127.0.0.1:0" },
      plugins: {
        "static": { seeds: nodes.map((it) => it.addresses[0]) },
        "policy": { allow: [{ nodes: ["caller"], read: ["sessions"] }] },
        "admin": false,
        "http-gateway": false,
        "swim": false,
      },
    });
    nodes.push(node);
  }
  return nodes;
}

/** Resolves once every shard has all its copies, and they stay where they are. */
export async function untilSettled(host: Node, clock: SteppedClock): Promise<void> {
  let previous = "";
  while (true) {
    const logs = await host.get(replicationLog).status();
    const shards = logs.flatMap((it) => it.shards);
    const placement = JSON.stringify(
      shards.map((shard) => [shard.epoch, shard.copies.map((it) => it.node)]),
    );
    if (placement === previous && shards.every((it) => it.copies.length === copies)) return;
    previous = placement;
    await clock.sleep(settledMs);
  }
}
