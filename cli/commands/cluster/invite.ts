/** `mycnet invite`: creates, lists and revokes join tokens on a running node. */
import { nodeTypes } from "@mycnet/protocols/identity";
import { parseToken } from "@mycnet/protocols/joining";
import { type Invitation, isLoopback, MycnetError, parseHostPort } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes, tagsIn, tagsText } from "../../command.ts";
import { type Output, printable } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";

/** Says what the machines that join with a token become. */
function grantText({ type, node, tags }: Invitation): string {
  const kinds = { sclerotia: "full node, with a CA key", rhizomorph: "worker", hyphae: "client" };
  const id = node === undefined ? "" : `the id ${node}, `;
  const tagged = tagsText(tags ?? {});
  const withTags = tagged === "" ? "no tags" : `the tags ${tagged}`;
  return `The token grants ${id}the type ${type} (${kinds[type]}) and ${withTags}.`;
}

function confinementText({ type, confined }: Invitation): string {
  if (confined) return "The policy confines its nodes.";
  if (type === "sclerotia") return "Its nodes are NOT confined: a full node never is.";
  return 'Its nodes are NOT confined: they are trusted, and no rule with "only" matches them.';
}

function show(all: readonly Invitation[], nowMs: number, out: Output): void {
  if (all.length === 0) {
    return out.note("There are no join tokens. Create one with `mycnet invite`.");
  }
  const state = ({ revoked, expiresAt, joined, uses }: Invitation) =>
    revoked
      ? "revoked"
      : expiresAt <= nowMs
      ? "expired"
      : joined.length >= uses
      ? "used"
      : `valid for ${formatTimeSpan(expiresAt - nowMs)}`;
  out.table(
    ["TOKEN", "TYPE", "NODE", "USED", "STATE", "BY", "TAGS"],
    all.map((it) => [
      it.id,
      it.type,
      it.node ?? "any",
      `${it.joined.length} of ${it.uses}`,
      state(it),
      it.joined.slice(0, 5).map(({ id }) => id).join(", ") + (it.joined.length > 5 ? " ..." : ""),
      tagsText(it.tags ?? {}),
    ]),
  );
}

export const invite: Command = defineCommand({
  summary: "Create a join token for another machine.",
  usage: ["invite [options]"],
  examples: [
    "invite --type rhizomorph --uses 100 --expires 30d --json",
    "invite --list",
    "invite --revoke <token>",
  ],
  details:
    "A running full node issues the token, and only that node accepts it. Keep it secret: any machine\n" +
    "with the token can join as the node type that it grants. Each use is bound to the key of the\n" +
    "machine that joined. That machine may retry; other machines are refused.\n\n" +
    "A token for several machines needs --type, as does any new node if the policy confines nodes.\n" +
    "A client, or a worker under such a policy, needs a rule that confines it, or --trusted.\n\n" +
    "With --id, a node that the cluster knows keeps its type and its tags, each unless you give it.",
  options: {
    ...adminOptions,
    type: {
      type: "string",
      value: "TYPE",
      description: "sclerotia (full node, default), rhizomorph (worker) or hyphae (client).",
    },
    id: {
      type: "string",
      value: "ID",
      description: "The id that may join; it may replace a node that is gone. Default: any.",
    },
    uses: { type: "string", value: "N", description: "How many machines may join. Default: 1." },
    tag: {
      type: "string",
      multiple: true,
      value: "K=V",
      description: "A tag in the new node's certificate, for policies. May be repeated.",
    },
    "clear-tags": { type: "boolean", description: "With --id: do not keep the node's tags." },
    trusted: {
      type: "boolean",
      description: "Invite a client or worker that no rule confines. It can reach all data.",
    },
    expires: {
      type: "string",
      value: "TIME",
      description: "How long the token is valid. Default: 1h, at most 366d.",
    },
    address: {
      type: "string",
      multiple: true,
      value: "HOST:PORT",
      description:
        "The address at which new nodes reach this node, if not its own. May be repeated.",
    },
    list: { type: "boolean", description: "List the join tokens and the nodes that used them." },
    revoke: {
      type: "string",
      value: "TOKEN",
      description: "Revoke a token. Give the token or its eight-digit id.",
    },
  },
  async run(context) {
    const { out, runtime, options } = context;
    const { type, id, uses, tag, expires, address, revoke } = options;
    if (type !== undefined && !(nodeTypes as readonly string[]).includes(type)) {
      throw new MycnetError("usage", `--type ${type}: must be ${nodeTypes.join(", ")}`);
    }
    if (uses !== undefined && !/^\d+$/.test(uses)) {
      throw new MycnetError("usage", `--uses ${uses}: expected a number`);
    }
    const client = await AdminClient.open(context);
    if (options.list) {
      const all = await client.call("GET /api/v1/network/invitations");
      if (out.json) out.value(all);
      else show(all.invitations, runtime.host.wallTime(), out);
      return exitCodes.ok;
    }
    if (revoke !== undefined) {
      const token = revoke.startsWith("mycnet_") ? parseToken(revoke).id.toHex() : revoke;
      const revoked = await client.call("POST /api/v1/network/invitations/revoke", {
        body: { token },
      });
      if (out.json) out.value(revoked);
      else out.note(`Revoked ${printable(token)}.`);
      return exitCodes.ok;
    }
    const made = await client.call("POST /api/v1/network/invitations", {
      body: {
        type: nodeTypes.find((it) => it === type),
        id,
        uses: uses === undefined ? undefined : Number(uses),
        tags: tag.length === 0 && !options["clear-tags"] ? undefined : tagsIn(tag),
        trusted: options.trusted || undefined,
        expires,
        addresses: address.length === 0 ? undefined : address,
      },
    });
    if (out.json) out.value(made);
    else {
      const span = formatTimeSpan(made.expiresAt - runtime.host.wallTime());
      const who = made.uses === 1 ? "the other machine" : `up to ${made.uses} machines`;
      out.note(printable(grantText(made)));
      if (made.confined !== undefined) out.note(confinementText(made));
      out.note(`Run this on ${who} within ${span}:`);
      out.line(`mycnet join ${made.token}`);
      const { addresses } = parseToken(made.token);
      if (addresses.every((it) => isLoopback(parseHostPort(it).host))) {
        out.note(
          `${addresses.join(", ")} is reachable only from this machine. For other machines, ` +
            "set node.bindAddress, or pass a reachable address with --address.",
        );
      }
    }
    return exitCodes.ok;
  },
});
