/** `mycnet policy`: evaluates the access policy of the local configuration file. */
import type { z } from "zod";
import { isNodeId, isNodeType, nodeTypes } from "@mycnet/protocols/identity";
import { type ActionKind, calleeKinds, type PolicyRules } from "@mycnet/protocols/policy";
import { MycnetError } from "../../../core/mod.ts";
import { policyConfig } from "../../../plugins/cluster/identity/policy_config.ts";
import { type Command, defineCommand, exitCodes, tagsIn } from "../../command.ts";
import { configOf } from "../../state_folder.ts";
import { acts, judge, type Verdict } from "./policy_verdict.ts";

function usage(message: string): MycnetError {
  return new MycnetError("usage", message);
}

/** Parses the policy in a `mycnet` key. @throws `config_invalid`, naming the field. */
function readPolicy(value: unknown): PolicyRules {
  const { plugins } = (value ?? {}) as { readonly plugins?: { readonly policy?: unknown } };
  const read = policyConfig.safeParse(plugins?.policy ?? {});
  if (read.success) return read.data;
  const [{ path, message }] = read.error.issues as [z.core.$ZodIssue];
  throw new MycnetError(
    "config_invalid",
    `mycnet.${["plugins", "policy", ...path].join(".")}: ${message}`,
  );
}

function textOf({ allowed, reason, remedy }: Verdict): string {
  return allowed ? "allowed" : `refused: ${reason}${remedy ? `: ${remedy}` : ""}`;
}

/** Names what has decided, and quotes it if it is a rule of the file. */
function describeRule(rule: string, { allow }: PolicyRules): string {
  if (rule === "defaults") return "the defaults for the node's type";
  if (rule === "fixed") return "a limit of the node's type, which no rule lifts";
  const at = /^allow\[(\d+)\]$/.exec(rule)?.[1];
  return `plugins.policy.${rule}${at === undefined ? "" : `: ${JSON.stringify(allow[+at])}`}`;
}

export const policy: Command = defineCommand({
  summary: "Check whether the access policy allows a node to do something.",
  usage: ["policy check|explain <type>/<id> <action> <name> [options]"],
  examples: [
    "policy check hyphae/camera-1 serve camera",
    "policy explain rhizomorph/meter-7 call settings/get:meter-7 --tag role=meter",
    "policy explain rhizomorph/meter-7 publish reading.meter-7 --tag role=meter",
  ],
  details:
    "Evaluates plugins.policy in the configuration file, without a running node. Running nodes reload\n" +
    "the file as soon as it changes. `explain` also prints the rule that decides. The actions are\n" +
    `${acts.join(", ")}.\n` +
    "Write the name as in a rule. The `allow` option of node.serve() is not considered. Exits with 1\n" +
    "if the action is denied. Some methods need more on a table, a workflow or a queue than on a\n" +
    "service. Without --kind, further lines say for which kinds the answer differs.",
  options: {
    tag: {
      type: "string",
      multiple: true,
      value: "K=V",
      description: "A tag in the node's certificate. May be repeated.",
    },
    kind: {
      type: "string",
      value: "KIND",
      description: `What a call is to: ${calleeKinds.join(", ")}.`,
    },
    config: { type: "string", short: "c", value: "FILE", description: "The configuration file." },
  },
  async run({ io, out, options, positionals }) {
    const [operation, who, act, what] = positionals;
    const [type, id = "any"] = who.split("/");
    if (!isNodeType(type) || !isNodeId(id)) {
      throw usage(`${who}: expected ${nodeTypes.join(", ")}, optionally followed by /<id>`);
    }
    if (!acts.includes(act)) throw usage(`${act}: expected ${acts.join(", ")}`);
    const kind = calleeKinds.find((it) => it === options.kind);
    if (kind !== options.kind) throw usage(`--kind: expected ${calleeKinds.join(", ")}`);
    const rules = readPolicy((await configOf(io, options.config))?.value);
    const node = { type, id, tags: tagsIn(options.tag) };
    const { otherKinds, ...verdict } = judge(rules, node, act as ActionKind, what, kind);
    const { allowed, reason, remedy, rule } = verdict;
    const explains = operation === "explain";
    if (out.json) out.value({ allowed, reason, remedy, ...explains && { rule }, otherKinds });
    else {
      out.line(textOf(verdict));
      if (explains) out.line(`decided by ${describeRule(rule, rules)}`);
      for (const [other, it] of Object.entries(otherKinds ?? {})) {
        out.line(`with --kind ${other}: ${textOf(it)}`);
      }
    }
    return allowed ? exitCodes.ok : exitCodes.failed;
  },
});
