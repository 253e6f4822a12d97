/** A group with a client, for the simulations of coordination. */
import type { Node } from "../../../mod.ts";
import { Random, type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";

/** One seed, run once. */
export const once = { seeds: 1, runs: 1 } as const;

/** A node that only asks, and then full ones with these letters for names, of which `a` leads. */
export async function cluster(
  sim: Simulation,
  names = "abc",
  ofUser = {},
): Promise<SimNode<Node>[]> {
  const seeds = [...names].map((it) => `${it}:7000`);
  const nodes: SimNode<Node>[] = [];
  for (const name of names) {
    const plugins = { static: { seeds }, file: {}, raft: { bootstrap: name === "a" } };
    nodes.push(await sim.node(name, simulatedNode({ plugins })));
  }
  const plugins = { static: { seeds }, raft: {}, ...ofUser };
  const user = await sim.node("user", simulatedNode({ node: { type: "rhizomorph" }, plugins }));
  const engine = user.value.get(coordination);
  while ((await engine.status({ timeout: "60s" })).spare < names.length >> 1) await sim.run(500);
  await engine.lease();
  return [user, ...nodes];
}

/** Does what `mycnet coordination recover` or `bootstrap` does on a node. */
export async function changeGroup(node: Node, verb: "recover" | "bootstrap"): Promise<void> {
  const path = "/api/v1/coordination/state";
  const request = new Request(`http://node${path}/${verb}`, { method: "POST" });
  const answer = Promise.withResolvers<Response>();
  await using _asking = node.with(adminRoutes, (it) => {
    if (it.path === path) answer.resolve(it.fetch(request, {}));
  });
  const response = await answer.promise;
  if (!response.ok) throw new Error(await response.text());
}

const random = new Random(1);
const noise = new Uint8Array(1 << 20).map(() => random.below(256));

/** Writes so many bytes that do not compress. @returns the revision. */
export async function write(
  node: SimNode<Node>,
  table: string,
  bytes = 1,
  key = "key",
): Promise<number> {
  const then = [{ table, key, value: noise.subarray(0, bytes) }];
  return (await node.value.get(coordination).commit({ then }, { timeout: "60s" })).revision;
}

/** The kind and revision of all that a watch tells after its first view. */
export async function watched(sim: Simulation, node: SimNode<Node>, table: string) {
  const seen: [string, number][] = [];
  const news = node.value.get(coordination).watch(table, new AbortController().signal);
  void Array.fromAsync(news, ({ kind, revision }) => seen.push([kind, revision]));
  while (seen.length === 0) await sim.run(100);
  seen.shift();
  return seen;
}
