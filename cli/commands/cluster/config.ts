/** `mycnet config`: reads, changes and compares the configuration of running nodes. */
import {
  type ConfigView,
  didYouMean,
  isRecord,
  jsonOr,
  MycnetError,
  textOf,
} from "../../../core/mod.ts";
import { differences, keysOverlap } from "../../../core/node/recorder.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, exitCodes } from "../../command.ts";
import { type Output, printable } from "../../output.ts";
import { missingPlugin } from "../../../plugins/operations/admin/missing_plugin.ts";
import { parseSettings } from "../../../plugins/shared/encoding/settings_json.ts";

const forms = ["get [key]", "set <key> <value>", "unset <key>", "diff [other-node]"];

function valueAt(config: unknown, key: string): unknown {
  return key.split(/(?<!^plugins\.mycnet)\./).reduce((value, part) => {
    if (isRecord(value) && Object.hasOwn(value, part)) return value[part];
    const hint = didYouMean(part, isRecord(value) ? Object.keys(value) : []);
    const remedy = "`mycnet schema` shows the keys and their defaults.";
    throw new MycnetError("not_found", `${key} is not set${hint}`, { remedy });
  }, config);
}

function parseValue(text: string): unknown {
  // Other text is a string unless it is plain JSON: `8//x` has no comment.
  if (!/^\s*["[{]/.test(text)) return jsonOr(text, text);
  try {
    return parseSettings(text);
  } catch (error) {
    throw new MycnetError("usage", `the value is not valid JSON: ${textOf(error)}`);
  }
}

type Pending = NonNullable<ConfigView["pending"]>;

function pendingText({ key, reason, isOverride }: Pending[number]): string {
  const advice = isOverride
    ? " A restart discards overrides, so set it in the configuration file first."
    : "";
  return `${key} waits for a restart, because ${reason}.${advice}`;
}

/** A node knows only the last file that it has accepted. */
async function warnOfRefusedFile(client: AdminClient, out: Output): Promise<void> {
  const { node } = await client.call("GET /api/v1/network/health");
  const problem = node.reports.node?.reason;
  if (problem !== undefined) out.note(`This is the node's last valid file: ${printable(problem)}.`);
}

/** @param pending is given if `from` is the file, and `to` the same node's running configuration. */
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
  const stateOf = (key: string): string[] => {
    if (pending === undefined) return [];
    return [
      pending.some((it) => keysOverlap(it.key, key)) ? "waits for a restart" : "live override",
    ];
  };
  if (found.length > 0) {
    out.table(
      ["KEY", ...titles.map(printable)],
      found.map((it) => [it.key, show(it.from), show(it.to), ...stateOf(it.key)]),
    );
  }
  for (const change of pending ?? []) out.line(printable(pendingText(change)));
}

/** Says whether a `set` or `unset` is in effect, and what waits for a restart of its node. */
function printChange(
  out: Output,
  { node, key, isSet }: { node: string; key: string; isSet: boolean },
  pending: Pending,
): void {
  const live = !pending.some((it) => keysOverlap(it.key, key));
  if (out.json) return out.value({ node, key, live, pending });
  const outcome = isSet ? "overridden until the process exits" : "reset";
  if (live) out.line(printable(`${node}: ${key} is ${outcome} (live)`));
  for (const change of pending) out.line(printable(`${node}: ${pendingText(change)}`));
}

export const config: Command = defineCommand({
  summary: "Read, change or compare the configuration of running nodes.",
  usage: [
    ...forms.map((it) => `config ${it} [options]`),
    "config set plugins.services.balancer round_robin --all",
  ],
  details:
    "A key is a dotted path below `mycnet`. A value is JSON or a plain string. An override lasts until\n" +
    "`unset` or until the node's process exits; no file is written. `diff` compares the running\n" +
    "configuration with the file, or with another node. Secrets are neither shown nor compared.\n" +
    "`set`, `unset` and `diff` say whether a change is live or waits for a restart.",
  maxPositionals: 3,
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
    const { out, options: { target, all }, positionals: [verb, ...words] } = context;
    const reads = verb === "get" || verb === "diff";
    if (reads ? words.length > 1 : words.length !== { set: 2, unset: 1 }[verb]) {
      throw new MycnetError("usage", `expected config ${forms.join(" | ")}`);
    }
    if (all && (reads || target !== undefined)) {
      throw new MycnetError("usage", "--all works only with set and unset, and not with --target");
    }
    const value = verb === "set" ? parseValue(words[1]) : undefined;
    const actsOnNode = !reads && !all && target === undefined;
    const client = await AdminClient.open(context, { actsOnNode });
    const { seenFrom, nodes } = await client.call("GET /api/v1/cluster");
    const node = target ?? seenFrom;
    const read = (id: string) =>
      client.call("GET /api/v1/cluster/nodes/:id/config", { params: { id } });
    if (reads) {
      const { declared, running, pending = [] } = await read(node);
      const word = words.at(0);
      if (verb === "get") out.value(word === undefined ? running : valueAt(running, word));
      else if (word === undefined) {
        printDiff(out, ["CONFIGURED", "RUNNING", "STATE"], declared, running, pending);
        if (node === seenFrom && !out.json) await warnOfRefusedFile(client, out);
      } else printDiff(out, [node, word], running, (await read(word)).running);
      return exitCodes.ok;
    }
    const [key] = words;
    const live = nodes.filter((it) => it.type !== "hyphae" && !["dead", "left"].includes(it.state));
    // The connected node comes last: a change may restart the plugins through which it reaches the
    // others.
    const others = all ? live.map((it) => it.id).filter((it) => it !== node) : [];
    const lacking = all ? live.filter((it) => it.lacksViews).map((it) => it.id) : [];
    for (const id of [...others, node].filter((it) => !lacking.includes(it))) {
      const { pending = [] } = await client.call("POST /api/v1/cluster/nodes/:id/actions", {
        params: { id },
        body: { do: "config", key, value },
      });
      printChange(out, { node: id, key, isSet: verb === "set" }, pending);
    }
    if (lacking.length > 0) {
      const { code, message, remedy } = missingPlugin(lacking, "views");
      throw new MycnetError(code, `only the other nodes were changed: ${message}`, { remedy });
    }
    return exitCodes.ok;
  },
});
