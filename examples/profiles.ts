/**
 * Shows the profile that each pair of node types gets for its link, and overrides one setting.
 *
 *   deno run examples/profiles.ts
 *
 * It prints what each profile asks for. These nodes are linked in memory, without keys, so nothing
 * is encrypted here. `profile.inForce` has what a link really uses.
 */
import { createTestCluster } from "@mycnet/runtime/testing";

const nodes = [
  { id: "full-1", type: "sclerotia" },
  { id: "full-2", type: "sclerotia" },
  { id: "worker-1", type: "rhizomorph" },
  { id: "worker-2", type: "rhizomorph" },
  { id: "client", type: "hyphae" },
] as const;

// The same as the key `profiles` in deno.json. The default between two workers is `medium`.
const profiles = { "rhizomorph-rhizomorph": { compression: "none" } } as const;

await using cluster = await createTestCluster(nodes.length, {
  node: (index) => ({ node: nodes[index], profiles }),
});

function printProfile(from: string, to: string): void {
  const node = cluster.nodes.find(({ id }) => id === from)!;
  const peer = node.members().find(({ id }) => id === to)!;
  const { name, encryption, compression, reliability } = peer.links[0].profile.wanted;
  console.log(`${node.self.type} to ${peer.type}: ${name}`);
  console.log(`  encryption ${encryption}, compression ${compression}, delivery ${reliability}`);
}

printProfile("full-1", "full-2");
printProfile("full-1", "worker-1");
printProfile("worker-1", "worker-2");
printProfile("full-1", "client");
printProfile("worker-1", "client");
