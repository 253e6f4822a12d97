/** `mycnet policy`: evaluates the access policy of the local configuration file. */
import type { z } from "zod";
import { messageClassOf, messageTypeName, resolveMessageType } from "@mycnet/protocols/frame";
import { isNodeId, isNodeType, nodeTypes } from "@mycnet/protocols/identity";
import {
  type ActionDetails,
  type ActionKind,
  NodePermissions,
  type PolicyRules,
  privateViews,
  sendClasses,
} from "@mycnet/protocols/policy";
import { didYouMean, MycnetError } from "../../../core/mod.ts";
import { policyConfig } from "../../../plugins/cluster/identity/policy_config.ts";
import { type Command, defineCommand, exitCodes, tagsIn } from "../../command.ts";
import { configOf } from "../../state_folder.ts";

/** An action's name and details. */
type Target = readonly [name: string, details?: ActionDetails];

const plain = (name: string): Target => [name];

/** Reads an action, written as in a rule. */
const readers: Readonly<Record<ActionKind, (text: string) => Target>> = {
  send: readMessage,
  serve: plain,
  host: plain,
  work: plain,
  call(text) {
    const [, name, method, key] = /^([^/:]*)(?:\/([^:]*))?(?::(.*))?$/s.exec(text)!;
    return [name!, { method, key }];
  },
  publish: readTopic,
  subscribe: readTopic,
  relay: plain,
  store(text) {
    const [, name, method, key] = /^([^:]*?)(?:\/(read|write))?(?::(.*))?$/s.exec(text)!;
    return [name!, { method, key }];
  },
  lock: plain,
  gateway: plain,
  hold: plain,
  read(view) {
    if ([...privateViews, "sessions"].includes(view)) return [view];
    throw usage(`${view}: expected ${privateViews.join(", ")}, sessions`);
  },
};
const acts = Object.keys(readers);

function usage(message: string): MycnetError {
  return new MycnetError("usage", message);
}

function readTopic(name: string): Target {
  if (!name.includes("{")) return [name];
  throw usage(`${name}: put each parameter's value in its place, as in reading.meter-7`);
}

function readMessage(name: string): Target {
  if ((sendClasses as readonly string[]).includes(name)) return [name];
  const resolved = resolveMessageType(name);
  if (resolved === undefined) {
    throw usage(`unknown message class "${name}"${didYouMean(name, sendClasses)}`);
  }
  const { type, route } = resolved;
  return [messageTypeName(type), { messageClass: messageClassOf(type), route }];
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

/** Names what has decided, and quotes it if it is a rule of the file. */
function describeRule(rule: string, { allow }: PolicyRules): string {
  if (rule === "defaults") return "the defaults for the node's type";
  if (rule === "fixed") return "a limit of the node's type, which no rule lifts";
  const at = /^allow\[(\d+)\]$/.exec(rule)?.[1];
  return `plugins.policy.${rule}${at === undefined ? "" : `: ${JSON.stringify(allow[+at])}`}`;
}

export const policy: Command = defineCommand({
  summary: "Check whether the access policy allows a node to do something.",
  usage: [
    "policy check <type>[/<id>] <action> <name>",
    "policy explain <type>[/<id>] <action> <name>",
    "policy check hyphae/camera-1 serve camera",
    "policy explain rhizomorph/meter-7 call settings/get:meter-7 --tag role=meter",
    "policy explain rhizomorph/meter-7 publish reading.meter-7 --tag role=meter",
  ],
  details:
    "Evaluates plugins.policy in the configuration file, without a running node. Running nodes reload\n" +
    "the file as soon as it changes. `explain` also prints the rule that decides. The actions are\n" +
    `${acts.join(", ")}.\n` +
    "Write the name as in a rule. The `allow` option of node.serve() is not considered. Exits with 1\n" +
    "if the action is denied.",
  maxPositionals: 4,
  options: {
    tag: {
      type: "string",
      multiple: true,
      value: "K=V",
      description: "A tag in the node's certificate. May be repeated.",
    },
    config: { type: "string", short: "c", value: "FILE", description: "The configuration file." },
  },
  async run({ io, out, options, positionals }) {
    const [operation, who = "", act = "", what] = positionals;
    if ((operation !== "check" && operation !== "explain") || what === undefined) {
      throw usage(`expected: mycnet policy check <type>[/<id>] <${acts.join("|")}> <name>`);
    }
    const [type, id = "any"] = who.split("/");
    if (!isNodeType(type) || !isNodeId(id)) {
      throw usage(`${who}: expected ${nodeTypes.join(", ")}, optionally followed by /<id>`);
    }
    if (!acts.includes(act)) throw usage(`${act}: expected ${acts.join(", ")}`);
    const kind = act as ActionKind;
    const target = readers[kind](what);
    const rules = readPolicy((await configOf(io, options.config))?.value);
    const permissions = new NodePermissions(rules, { type, id, tags: tagsIn(options.tag) });
    const { refusal: reason, remedy, rule } = permissions.decide(kind, ...target);
    const allowed = reason === undefined;
    const explains = operation === "explain";
    if (out.json) out.value({ allowed, reason, remedy, ...explains && { rule } });
    else {
      out.line(allowed ? "allowed" : `refused: ${reason}${remedy ? `: ${remedy}` : ""}`);
      if (explains) out.line(`decided by ${describeRule(rule, rules)}`);
    }
    return allowed ? exitCodes.ok : exitCodes.failed;
  },
});
