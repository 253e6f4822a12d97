/** Starts a fixture's full node, waits until it has written the seed file, and reports stored values. */
import { z } from "zod";
import { sporeExchange, spores } from "../../../core/contracts/spores.ts";
import { setClock, startNode, writtenAt } from "./fixture_node.ts";
import { waitFor } from "../../harness/wait.ts";

const [folder] = Deno.args;
const seedPath = `${folder}/seed/seed.json`;
const seedBefore = Deno.readTextFileSync(seedPath);
setClock(writtenAt + 3_600_000);
const seed = { location: "seed/seed.json", interval: "200ms", keep: 2 };
await using node = await startNode(folder, "a", { seed });
await node.get(spores).loaded;
const settings = node.store("settings", z.string());
const flags = node.store("flags", z.string(), { tier: "latent" });
const values = [...await settings.list(), ...await flags.list()]
  .sort((a, b) => b.key.localeCompare(a.key)).map(({ value }) => value);

await waitFor("a new seed file", () => Deno.readTextFileSync(seedPath) !== seedBefore);
// Exchanges take turns, so the one that wrote the file has ended when this one has.
const exchanged = Promise.withResolvers<unknown>();
await using _exchanging = node.with(sporeExchange, (it) => {
  if (it.tier === "seed") exchanged.resolve(it.exchange(new AbortController().signal));
});
await exchanged.promise;
console.log(JSON.stringify({ event: "values", values }));
