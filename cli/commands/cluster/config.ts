/** `mycnet config`: reads, changes and compares the configuration of running nodes. */
import {
  type ClusterView,
  type ConfigView,
  didYouMean,
  isRecord,
  jsonOr,
  MycnetError,
  parseJsonc,
  textOf,
} from "../../../core/mod.ts";
import { differences, keysOverlap } from "../../../core/node/recorder.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";
import { type Output, printable } from "../../output.ts";
import { missingPlugin } from "../../../plugins/operations/admin/missing_plugin.ts";

/** An override to set or to remove. */
interface Change {
  readonly verb: "set" | "unset";
  readonly key: string;
  readonly value?: unknown;
}

/** What the command's arguments ask for. */
type Request =
  | { readonly verb: "get"; readonly key?: string }
  | { readonly verb: "diff"; readonly otherNode?: string }
  | Change;

/** The admin endpoint that the command talks to, and where it prints. */
interface Admin {
  readonly client: AdminClient;
  readonly out: Output;
  readonly connectedNode: string;
}

async function parseRequest([verb, ...words]: readonly string[]): Promise<Request> {
  if (verb === "get") return { verb, key: words.at(0) };
  if (verb === "diff") return { verb, otherNode: words.at(0) };
  if (verb === "unset") return { verb, key: words[0] };
  return { verb: "set", key: words[0], value: await parseValue(words[1]) };
}

function valueAt(config: unknown, key: string): unknown {
  // The dot in a plugin's name, as in `plugins.mycnet.shards`, separates nothing.
  const parts = key.split(/(?<!^plugins\.mycnet)\./);
  return parts.reduce((value, part) => {
    if (isRecord(value) && Object.hasOwn(value, part)) return value[part];
    const hint = didYouMean(part, isRecord(value) ? Object.keys(value) : []);
    const remedy = "`mycnet schema` shows the keys and their defaults.";
    throw new MycnetError("not_found", `${key} is not set${hint}`, { remedy });
  }, config);
}

async function parseValue(text: string): Promise<unknown> {
  // Only a quoted string, an array or an object may have comments. So `8//x` stays a string.
  if (!/^\s*["[{]/.test(text)) return jsonOr(text, text);
  try {
    return await parseJsonc(text, "value");
  } catch (error) {
    throw new MycnetError("usage", `invalid JSON at ${textOf(error)}`);
  }
}

/** The changes that take effect only when the node restarts. */
type Pending = NonNullable<ConfigView["pending"]>;

function isPending(pending: Pending, key: string): boolean {
  return pending.some((it) => keysOverlap(it.key, key));
}

function pendingText({ key, reason, isOverride }: Pending[number]): string {
  const advice = isOverride
    ? " A restart discards overrides, so set it in the configuration file first."
    : "";
  return `${key} waits for a restart, because ${reason}.${advice}`;
}

/** Warns if the node has refused its current file, because the diff then shows an earlier one. */
async function warnOfRefusedFile(client: AdminClient, out: Output): Promise<void> {
  const { node } = await client.call("GET /api/v1/network/health");
  const problem = node.reports.node?.reason;
  if (problem !== undefined) out.note(`This is the node's last valid file: ${printable(problem)}.`);
}

/**
 * Prints the keys in which two configurations differ.
 * @param titles the headings of the columns after the key.
 * @param pending adds a column with each key's state. Pass it to compare a node with its own file.
 */
function printDiff(
  out: Output,
  titles: readonly string[],
  from: unknown,
  to: unknown,
  pending?: Pending,
): void {
  const found = differences(from, to);
  if (out.json) return out.value({ differences: found, ...(pending?.length ? { pending } : {}) });
  if (found.length === 0 && !pending?.length) return out.line("no differences");
  const show = (value: unknown) => JSON.stringify(value) ?? "-";
  const rows = found.map((it) => {
    const row = [it.key, show(it.from), show(it.to)];
    if (pending === undefined) return row;
    return [...row, isPending(pending, it.key) ? "waits for a restart" : "live override"];
  });
  if (rows.length > 0) out.table(["KEY", ...titles.map(printable)], rows);
  for (const change of pending ?? []) out.line(printable(pendingText(change)));
}

function readConfig({ client }: Admin, id: string): Promise<ConfigView> {
  return client.call("GET /api/v1/cluster/nodes/:id/config", { params: { id } });
}

async function printConfig(admin: Admin, node: string, key: string | undefined): Promise<void> {
  const { running } = await readConfig(admin, node);
  admin.out.value(key === undefined ? running : valueAt(running, key));
}

async function compareWithFile(admin: Admin, node: string): Promise<void> {
  const { client, out, connectedNode } = admin;
  const { declared, running, pending = [] } = await readConfig(admin, node);
  printDiff(out, ["CONFIGURED", "RUNNING", "STATE"], declared, running, pending);
  if (node === connectedNode && !out.json) await warnOfRefusedFile(client, out);
}

async function compareNodes(admin: Admin, node: string, otherNode: string): Promise<void> {
  const from = await readConfig(admin, node);
  const to = await readConfig(admin, otherNode);
  printDiff(admin.out, [node, otherNode], from.running, to.running);
}

/** Changes one node, and says whether that is in effect or waits for its restart. */
async function changeNode({ client, out }: Admin, node: string, change: Change): Promise<void> {
  const { verb, key, value } = change;
  const { pending = [] } = await client.call("POST /api/v1/cluster/nodes/:id/actions", {
    params: { id: node },
    body: { do: "config", key, value },
  });
  const live = !isPending(pending, key);
  if (out.json) return out.value({ node, key, live, pending });
  const outcome = verb === "set" ? "overridden until the process exits" : "reset";
  if (live) out.line(printable(`${node}: ${key} is ${outcome} (live)`));
  for (const it of pending) out.line(printable(`${node}: ${pendingText(it)}`));
}

/** Changes every live node that is no client. */
async function changeAllNodes(
  admin: Admin,
  nodes: ClusterView["nodes"],
  change: Change,
): Promise<void> {
  const live = nodes.filter((it) => it.type !== "hyphae" && !["dead", "left"].includes(it.state));
  const others = live.map((it) => it.id).filter((id) => id !== admin.connectedNode);
  // A node without the views plugin cannot be changed remotely.
  const lackingViews = live.filter((it) => it.lacksViews).map((it) => it.id);
  // The connected node comes last: a change may restart the plugins through which it reaches the
  // others.
  for (const id of [...others, admin.connectedNode]) {
    if (!lackingViews.includes(id)) await changeNode(admin, id, change);
  }
  if (lackingViews.length === 0) return;
  const { code, message, remedy } = missingPlugin(lackingViews, "views");
  throw new MycnetError(code, `only the other nodes were changed: ${message}`, { remedy });
}

export const config: Command = defineCommand({
  summary: "Read, change or compare the configuration of running nodes.",
  usage: [
    "config get [key] [options]",
    "config set <key> <value> [options]",
    "config unset <key> [options]",
    "config diff [other-node] [options]",
  ],
  examples: ["config set plugins.services.balancer round_robin --all"],
  details:
    "A key is a dotted path below `mycnet`. A value is JSON or a plain string. An override lasts until\n" +
    "`unset` or until the node's process exits; no file is written. `diff` compares the running\n" +
    "configuration with the file, or with another node. Secrets are neither shown nor compared.\n" +
    "`set`, `unset` and `diff` say whether a change is live or waits for a restart.",
  options: {
    target: {
      type: "string",
      value: "ID",
      description: "The node to read or change. Default: the connected node.",
    },
    all: {
      type: "boolean",
      description: "Change all live nodes except hyphae. Stops at the first failure.",
    },
    ...adminOptions,
  },
  async run(context) {
    const { out, options: { target, all }, positionals } = context;
    const request = await parseRequest(positionals);
    const isChange = request.verb === "set" || request.verb === "unset";
    if (all && (!isChange || target !== undefined)) {
      throw new MycnetError("usage", "--all works only with set and unset, and not with --target");
    }
    const actsOnNode = isChange && !all && target === undefined;
    const client = await AdminClient.open(context, { actsOnNode });
    const { seenFrom, nodes } = await client.call("GET /api/v1/cluster");
    const admin = { client, out, connectedNode: seenFrom };
    const node = target ?? seenFrom;
    switch (request.verb) {
      case "get":
        await printConfig(admin, node, request.key);
        break;
      case "diff":
        if (request.otherNode === undefined) await compareWithFile(admin, node);
        else await compareNodes(admin, node, request.otherNode);
        break;
      default:
        if (all) await changeAllNodes(admin, nodes, request);
        else await changeNode(admin, node, request);
    }
    return exitCodes.ok;
  },
});
