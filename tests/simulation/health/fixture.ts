/** Simulated nodes, and what an operator reads from them. */
import type { Node } from "../../../mod.ts";
import { admin } from "../../../plugin.ts";
import type { NetworkHealth } from "../../../plugins/operations/admin/summaries.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";

const token = "a-token-that-is-long-enough-for-the-endpoint";

export const once = { seeds: 1, runs: 1 } as const;

/** Starts a full node for each of a, b and c among `ids`, and a worker for any other letter. */
export async function startNodes(sim: Simulation, ids: string, more: object = {}) {
  const seeds = ["a:7000", "b:7000", "c:7000"];
  const adminOptions = { token, listen: false };
  const plugins = { raft: true, static: { seeds }, admin: adminOptions, prometheus: {}, ...more };
  const started = [];
  for (const id of ids) {
    const type = "abc".includes(id) ? "sclerotia" : "rhizomorph";
    started.push(await sim.node(id, simulatedNode({ node: { type }, plugins })));
  }
  await sim.run(30_000);
  return started;
}

function get(node: Node, path: string): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, host: "localhost" };
  return node.get(admin).fetch(new Request(`http://localhost${path}`, { headers }));
}

export async function clusterHealth(node: Node): Promise<NetworkHealth> {
  return await (await get(node, "/api/v1/network/health")).json();
}

/** Returns the value of the first sample whose line starts with `series`. */
export async function gauge(node: Node, series: string): Promise<number> {
  const lines = (await (await get(node, "/metrics")).text()).split("\n");
  return Number(lines.find((it) => it.startsWith(series))?.split(" ").at(-1));
}
