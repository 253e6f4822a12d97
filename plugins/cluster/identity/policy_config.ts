/** The settings under `mycnet.plugins.policy`. */
import { resolveMessageType } from "@mycnet/protocols/frame";
import { isNodeId, nodeTypes } from "@mycnet/protocols/identity";
import { type AllowRule, privateViews, sendClasses } from "@mycnet/protocols/policy";
import { z } from "zod";
import { boundedInt, nonEmptyString, serviceName, stringUpTo } from "../../../core/mod.ts";

const maxItems = 1000;
const any = z.literal("*");
const nodeId = z.string().refine(isNodeId, "must be 1 to 63 characters from a-z 0-9 . _ -");
const types = z.array(z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"])).min(1).optional()
  .describe("The node types that the rule applies to. Default: all.");
const nodes = z.array(nodeId).min(1).max(maxItems).optional()
  .describe("The node ids that the rule applies to. Default: all.");
const tags = z.record(nonEmptyString(63), stringUpTo(255)).optional();

/** A list of patterns. A mistyped placeholder would otherwise match nothing, without a word. */
function patterns(description: string, isValid: (it: string) => boolean = () => true, form = "") {
  const pattern = nonEmptyString(512)
    .refine((it) => !/\{(?!id\})\w*\}/.test(it), "the only placeholder is {id}; * matches any text")
    .refine(isValid, `must be ${form}`);
  return z.array(pattern).max(maxItems).optional().describe(description);
}

function isNamePattern(pattern: string): boolean {
  return serviceName.test(pattern.replaceAll("{id}", "x").replaceAll("*", "x"));
}

function names(description: string) {
  return patterns(description, isNamePattern, "a name, in which * and {id} may stand for parts");
}

function isCallPattern(pattern: string): boolean {
  const [, name] = /^([^/:]+)(?:\/[^/:]+)?(?::.+)?$/s.exec(pattern) ?? [];
  return name !== undefined && isNamePattern(name);
}

// A refinement does not narrow the type, so this casts to the type that a rule declares.
const messageName = z.string().max(512).refine(
  (it) => resolveMessageType(it) !== undefined,
  `must be *, a class (${sendClasses.join(", ")}) or a message's name, such as custom.alarm`,
) as unknown as z.ZodType<`${string}.${string}`>;

function isConfinable({ only, types }: Pick<AllowRule, "only" | "types">): boolean {
  return !only || !types?.includes("sclerotia");
}

const rule = z.lazy(() =>
  z.strictObject({
    types,
    nodes,
    tags: tags.describe("Tags and values that the node's certificate must have. Default: any."),
    only: z.boolean().optional()
      .describe("Confines matching workers and clients to what rules grant them. Default: false."),
    send: z.array(z.union([any, z.enum(sendClasses as [typeof sendClasses[number]]), messageName]))
      .max(maxItems).optional()
      .describe("Classes or names of messages that matching nodes may send; * for all."),
    serve: names("Services that matching nodes may serve to this node; * for all."),
    host: names("Session types, tables, workflows and logs that matching nodes may host."),
    work: names("Queues whose jobs matching nodes may run."),
    call: patterns(
      "Services, session types, tables, workflows and queues that confined nodes may call.",
      isCallPattern,
      "name, name/method, name:key or name/method:key",
    ),
    publish: patterns("Topics to which confined nodes may publish, such as reading.{id}."),
    subscribe: patterns("Topics whose values confined nodes may receive."),
    relay: patterns("The ids of the nodes that confined nodes may reach through this relay."),
    store: patterns(
      "Stores that confined nodes may use: name, name/read or name/write, and optionally :key.",
    ),
    lock: patterns("Locks, elections and cron jobs that confined nodes may use."),
    gateway: names("Services for which matching nodes may name the user of a gateway."),
    hold: z.array(nonEmptyString(200)).max(maxItems).optional()
      .describe(
        "Regions and virtual machines that matching nodes may open, back up, move and remove; * " +
          "for all.",
      ),
    read: z.array(z.enum(["*", ...privateViews, "sessions"])).optional()
      .describe(
        "What matching nodes may read on this node: logs, config (* for both), or sessions.",
      ),
  }).refine(isConfinable, { path: ["only"], error: "full nodes (sclerotia) cannot be confined" })
);

const caller = z.lazy(() =>
  z.strictObject({
    types,
    nodes,
    tags: tags
      .describe(
        "Tags and values that the caller's certificate must have. See `mycnet invite --tag`.",
      ),
    minTrust: boundedInt(0, 100).optional()
      .describe(
        "The caller's minimum trust level: its `trust` tag, or else 100, 50 or 10 by node type.",
      ),
  })
);

/** The schema of `plugins.policy`. */
export const policyConfig = z.strictObject({
  allow: z.array(rule).max(maxItems).default([])
    .describe(
      "Permissions granted to other nodes in addition to the defaults. By default, hyphae may " +
        "not serve services.",
    ),
  callers: z.record(z.string().regex(serviceName), z.array(caller).max(maxItems)).default({})
    .describe(
      "The allowed callers of this node's services, by service name. Default: as set by the " +
        "application.",
    ),
});
