/** `mycnet remove`: bans a node from the cluster permanently. */
import type { RemovedNode } from "@mycnet/protocols/removals";
import { type RemovalPlan } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";
import { confirm } from "../../confirm.ts";
import { type Output, printable } from "../../output.ts";

/** The most nodes that a message lists by name. The rest are counted. */
const maxNamed = 20;

function names(nodes: readonly string[]): string {
  const more = nodes.length - maxNamed;
  return nodes.slice(0, maxNamed).map(printable).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function list(removed: readonly RemovedNode[], out: Output): void {
  if (removed.length === 0) return out.note("No nodes have been removed.");
  out.table(
    ["REMOVED", "TIMES", "CERTIFICATES IT ISSUED THAT STAY VALID"],
    removed.map(({ id, count, spared }) => [id, `${count}`, names(spared.map((it) => it.id))]),
  );
}

/** Prints the consequences of removing the node. */
function announce({ id, type, certified }: RemovalPlan, isAll: boolean, out: Output): void {
  const who = type === undefined ? `"${id}", which this node does not know,` : `"${id}" (${type})`;
  out.line(`${who} will be banned permanently, and its links will be closed.`);
  out.line("The gossip key will be rotated. Give the new key to any Serf agents manually.");
  out.line("The token with which it has joined will admit no further node.");
  if (type === "sclerotia") {
    out.line(
      "If ca.key is on that machine, it can still issue node certificates: replace the root CA.",
    );
  }
  if (certified.length === 0) return;
  const nodes = names(certified.map((it) => it.id));
  out.line(
    isAll
      ? `Also banned, because it issued their certificates: ${nodes}.`
      : `It issued the certificates of ${nodes}: they stay, and get new certificates. If they ` +
        "may be compromised too, ban them with --certified.",
  );
}

/** Warns of the guests that would boot from a disk on the node. A ban is never refused for them. */
async function warnOfGuests(client: AdminClient, id: string, out: Output): Promise<void> {
  // The connected node may lack the vm plugin, or a quorum.
  const listed = await client.call("GET /api/v1/vms").catch(() => undefined);
  for (const { name, inactive, primary, backup } of listed?.vms ?? []) {
    if (inactive === undefined || ![primary, backup].includes(id)) continue;
    const guest = printable(name);
    out.note(
      `"${printable(id)}" has the disk of virtual machine "${guest}", which is ${inactive}. ` +
        `Without that node, \`mycnet vm start ${guest}\` may need --force, and then boots ` +
        "from an older disk.",
    );
  }
}

export const remove: Command = defineCommand({
  summary: "Ban a node from the cluster permanently.",
  usage: ["remove", "remove <node>", "remove <node> --yes"],
  details:
    "Without --yes, it only shows what would happen. Without a node, it lists the removed nodes.\n" +
    "Offline nodes learn of the removal when they reconnect. To reuse the id on a new machine, run\n" +
    "`mycnet invite --id <node>`. The token with which the node has joined admits nobody else.",
  options: {
    ...adminOptions,
    yes: { type: "boolean", short: "y", description: "Confirm the removal." },
    certified: {
      type: "boolean",
      description: "Also ban the nodes whose certificates it issued. They must join again.",
    },
    unknown: {
      type: "boolean",
      description: "Ban the id even if the connected node does not know it.",
    },
  },
  async run(context) {
    const { out, options: { yes, certified, unknown }, positionals: [id] } = context;
    const client = await AdminClient.open(context, { actsOnNode: id !== undefined });
    if (id === undefined) {
      const all = await client.call("GET /api/v1/network/removal");
      if (out.json) out.value(all);
      else list(all.removed, out);
      return exitCodes.ok;
    }
    if (!yes) {
      const plan = await client.call("GET /api/v1/network/removal/:id", { params: { id } });
      if (out.json) out.value(plan);
      else if (plan.isRemoved) out.note(`"${printable(id)}" has already been removed.`);
      else announce(plan, certified, out);
      if (plan.isRemoved) return exitCodes.ok;
      if (!out.json) await warnOfGuests(client, id, out);
      await confirm(context, `Remove "${id}"`);
    }
    const done = await client.call("POST /api/v1/network/removal", {
      body: { id, certified, unknown },
    });
    if (out.json) out.value(done);
    else {
      out.note(`${done.told.length + 1} nodes have banned "${id}".`);
      await warnOfGuests(client, id, out);
      if (done.silent.length > 0) {
        out.note(
          "These nodes did not respond, and will ban it when they reconnect: " +
            `${names(done.silent)}`,
        );
      }
      if (done.problem !== undefined) {
        out.note(
          `The connected node cannot save the removal (${printable(done.problem)}). After a ` +
            "restart it must learn it from other nodes. Free disk space; it retries every " +
            "minute.",
        );
      }
    }
    return done.problem === undefined ? exitCodes.ok : exitCodes.failed;
  },
});
