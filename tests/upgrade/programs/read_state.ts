/** Opens folders that write_state.ts filled. */
import { existsSync } from "node:fs";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { identity, invitations, issuer } from "../../../core/contracts/identity.ts";
import { sporeExchange, spores } from "../../../core/contracts/spores.ts";
import { cronRecords } from "../../../plugins/shared/coordination/cron_records.ts";
import type { Node } from "../../../mod.ts";
import { askAdmin } from "./admin.ts";
import { startNode } from "./fixture_node.ts";
import { waitFor } from "../../harness/wait.ts";
import { readEach } from "./read_each.ts";

/** Starts the receiver of the pending messages, which also proves both nodes' keys. */
async function receive(folder: string, sender: Node): Promise<object> {
  const messages: string[] = [];
  await using node = await startNode(folder, "b");
  node.handle("custom.note", (bytes) => void messages.push(new TextDecoder().decode(bytes)));
  await node.cluster.join(sender.addresses);
  await waitFor("an empty outbox", () => sender.metrics().communication.outbox_messages === 0);
  await node.membership!.join([sender.gossipAddress!]);
  return { messages, gossipMembers: node.membership!.members().length };
}

async function valuesOf(node: Node, name: string, tier: "primary" | "latent"): Promise<object> {
  const records = await node.store(name, z.string(), { tier }).list();
  return Object.fromEntries(records.map(({ key, value }) => [key, value]));
}

async function readRecords(node: Node): Promise<object> {
  const [job] = await cronRecords(node.get(coordination));
  return {
    settings: await valuesOf(node, "settings", "primary"),
    flags: await valuesOf(node, "flags", "latent"),
    cron: { name: job.name, firstRun: job.runs.at(-1)?.state },
    removals: node.get(identity).removals.count("gone"),
    certified: node.get(issuer).issued().map(({ id }) => id),
    invitations: node.get(invitations).list().map(({ node, tags }) => ({ node, tags })),
  };
}

/** Reads the seed file on a node that cannot have replaced it, since it is no full node. */
async function readSeedFile(folder: string): Promise<string[]> {
  await using node = await startNode(folder, "b", { seed: { location: "seed/seed.json" } });
  await node.get(spores).loaded;
  const found = Promise.withResolvers<string[]>();
  await using _reading = node.with(sporeExchange, (exchange) => {
    if (exchange.tier !== "seed") return;
    found.resolve(
      exchange.exchange(new AbortController().signal).then(() =>
        node.get(spores).table.tier("seed").values().map(({ spore }) => spore.kind).toArray().sort()
      ),
    );
  });
  return await found.promise;
}

async function restoreBackup(folder: string, node: Node): Promise<object> {
  const body = await Deno.readFile(`${folder}/coordination.backup`);
  await askAdmin(folder, node, "coordination/state", { method: "POST", body });
  return await valuesOf(node, "settings", "primary");
}

await readEach(async (folder) => {
  const hasRecords = existsSync(`${folder}/coordination.backup`);
  await using node = await startNode(folder, "a");
  return {
    cluster: node.self.cluster,
    adminStatus: (await askAdmin(folder, node, "network/health")).status,
    ...hasRecords && await readRecords(node),
    ...await receive(folder, node),
    ...hasRecords &&
      { seedFile: await readSeedFile(folder), backup: await restoreBackup(folder, node) },
  };
});
