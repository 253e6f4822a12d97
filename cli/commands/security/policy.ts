/** `mycnet policy`: evaluates the access policy of the local configuration file. */
import type { z } from "zod";
import { isNodeId, isNodeType, nodeTypes } from "@mycnet/protocols/identity";
import {
  callRefusal,
  privateViews,
  refusalOf,
  sendClasses,
  usualRules,
} from "@mycnet/protocols/policy";
import { didYouMean, MycnetError } from "../../../core/mod.ts";
import { policyConfig } from "../../../plugins/cluster/identity/policy.ts";
import { type Command, defineCommand, exitCodes, tagsIn } from "../../command.ts";
import { configOf } from "../../state_folder.ts";

const acts = ["send", "serve", "hold", "read", "call"] as const;

/** Parses the policy in a `mycnet` key. @throws `config_invalid`, naming the field. */
function readPolicy(value: unknown): z.output<typeof policyConfig> {
  const { plugins } = (value ?? {}) as { readonly plugins?: { readonly policy?: unknown } };
  const read = policyConfig.safeParse(plugins?.policy ?? {});
  if (read.success) return read.data;
  const [{ path, message }] = read.error.issues as [z.core.$ZodIssue];
  throw new MycnetError(
    "config_invalid",
    `mycnet.${["plugins", "policy", ...path].join(".")}: ${message}`,
  );
}

export const policy: Command = defineCommand({
  summary: "Check whether the access policy allows a node to do something.",
  usage: [
    "policy check <type>[/<id>] send <class>",
    "policy check hyphae/camera-1 serve camera",
    "policy check rhizomorph/elm hold orders",
    "policy check rhizomorph/elm read logs",
    "policy check rhizomorph call bank --tag role=teller",
  ],
  details:
    "Evaluates plugins.policy in the configuration file, without a running node. Running nodes reload\n" +
    "the file as soon as it changes. `send` checks a message class, `serve` a service that the named\n" +
    "node offers to this one, and `call` a service of this node. The `allow` option of node.serve()\n" +
    "is not considered. Exits with 1 if the action is denied.",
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
    const usage = (message: string) => new MycnetError("usage", message);
    if (operation !== "check" || what === undefined) {
      throw usage(
        `expected: mycnet policy check <type>[/<id>] <${acts.join("|")}> <name>`,
      );
    }
    const [type, id = "any"] = who.split("/");
    if (!isNodeType(type) || !isNodeId(id)) {
      throw usage(`${who}: expected ${nodeTypes.join(", ")}, optionally followed by /<id>`);
    }
    const tags = tagsIn(options.tag);
    const file = await configOf(io, options.config);
    const { allow, callers } = readPolicy(file?.value);
    let reason: string | undefined;
    if (act === "call") {
      const named = Object.hasOwn(callers, what) ? callers[what] : undefined;
      reason = named && callRefusal(named, { cluster: "any", type, id }, tags, what);
    } else if (act === "send" || act === "serve" || act === "hold" || act === "read") {
      if (act === "send" && !(sendClasses as readonly string[]).includes(what)) {
        throw usage(`unknown message class "${what}"${didYouMean(what, sendClasses)}`);
      }
      if (act === "read" && ![...privateViews, "sessions"].includes(what)) {
        throw usage(`${what}: expected ${privateViews.join(", ")}, sessions`);
      }
      reason = refusalOf([...usualRules, ...allow], { type, id }, act, what);
    } else throw usage(`${act}: expected ${acts.join(", ")}`);
    if (out.json) out.value({ allowed: reason === undefined, reason });
    else out.line(reason === undefined ? "allowed" : `refused: ${reason}`);
    return reason === undefined ? exitCodes.ok : exitCodes.failed;
  },
});
