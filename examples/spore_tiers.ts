/**
 * The three tiers of spores, which are signed, replicated records.
 *
 *   deno run -A examples/spore_tiers.ts
 *
 * A `seed` file lets nodes find each other, `primary` values need a quorum, and `latent` values
 * spread by gossip and need none.
 */
import { codeOf, createNode, type Node } from "@mycnet/runtime";
import { z } from "zod";
import { temporaryKeys } from "./temporary_keys.ts";

// oak is the only full node, and so the only Raft voter. elm is a worker.
using keys = await temporaryKeys("oak", "elm:rhizomorph");

/** Starts a node on a random port. It is given no address of another node. */
function start(id: string): Promise<Node> {
  return createNode({
    config: false,
    cwd: keys.folder,
    node: { id, bindAddress: "127.0.0.1:0" },
    plugins: {
      seed: { location: `${keys.folder}/seed.json`, interval: "1s" },
      primary: {},
      swim: false,
      admin: false,
    },
  });
}

const prices = (node: Node) => node.store("prices", z.int(), { tier: "primary" });
const flags = (node: Node) => node.store("flags", z.string(), { tier: "latent" });

/** Waits until gossip has brought this value to a node. */
async function receiveBanner(node: Node, banner: string): Promise<void> {
  for await (const { value } of flags(node).watch("banner")) if (value === banner) break;
  console.log(`latent:  ${node.id} has received the banner "${banner}" by gossip`);
}

await using oak = await start("oak");
await using elm = await start("elm");

await prices(oak).set("tea", 3, { timeout: "30s" });
const price = await prices(elm).get("tea", { timeout: "30s" });
console.log(`seed:    elm has found ${elm.members()[0].id} through the seed file`);
console.log(`primary: elm reads the price ${price}, which oak has committed`);

await flags(oak).set("banner", "sale");
await receiveBanner(elm, "sale");

console.log("oak stops, so there is no quorum");
await oak.stop();

await prices(elm).set("tea", 4, { timeout: "2s" }).catch((error) => {
  console.log(`primary: a write on elm fails with ${codeOf(error)}`);
});
await flags(elm).set("banner", "closed");
console.log(`latent:  elm still writes, and reads "${await flags(elm).get("banner")}"`);

console.log("oak starts again, on a new port");
await using restarted = await start("oak");
await receiveBanner(restarted, "closed");

await elm.stop(); // Before oak, because a stopping worker hands its latent values to a peer.
