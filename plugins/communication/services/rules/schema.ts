/** Validates routing rules from the configuration, the admin API, other nodes and programs. */
import { type RoutingRule, totalPercent } from "@mycnet/protocols/balancing";
import { z } from "zod";
import {
  boundedInt,
  boundedNumber,
  MycnetError,
  nonEmptyString,
  serviceName,
  stringUpTo,
} from "../../../../core/mod.ts";
import { isRuntimeService } from "../runtime_services.ts";

const maxRules = 100;

/** Builds the schemas of a rule and its parts, which most nodes never need. */
function ruleSchemas() {
  const key = nonEmptyString(255);
  const header = key.regex(/^[\w!#$%&'*+.^`|~-]+$/, "must be an HTTP header name");
  const scalar = z.union([stringUpTo(1024), z.number(), z.boolean()]);
  const values = z.union([scalar, z.array(scalar).min(1).max(1000)], {
    error: "must be a string, number or boolean, or a list of 1 to 1000 of them",
  });
  const labels = z.record(nonEmptyString(63), stringUpTo(255));

  const destination = z.strictObject({
    tags: labels.optional().describe("Tags that the node's certificate must have."),
    nodeMetadata: labels.optional().describe("Entries that the node's own `metadata` must have."),
    version: boundedInt(1).optional().describe("The exact version of the service on the node."),
    percent: boundedNumber(0, 100).optional()
      .describe("The share of the matching calls. Default 100."),
    shared: z.boolean().optional().describe("Lets other calls use these nodes too. Default false."),
  }).refine(
    ({ tags, nodeMetadata, version }) =>
      version !== undefined || Object.keys({ ...tags, ...nodeMetadata }).length > 0,
    "must select nodes by tags, nodeMetadata or version",
  );

  const match = z.strictObject({
    method: z.union([key, z.array(key).min(1).max(1000)]).optional().describe("Method names."),
    metadata: z.record(key, values).optional().describe("Call metadata, by key."),
    headers: z.record(header, values).optional().describe("Gateway request headers, by name."),
    input: z.record(key, values).optional().describe("Fields of the input, by dotted path."),
  });

  const sticky = z.union([
    z.strictObject({ metadata: key.describe("A key of the call's metadata.") }),
    z.strictObject({ header: header.describe("A header of the gateway request.") }),
    z.strictObject({ input: key.describe("A field of the input, by dotted path.") }),
  ], { error: 'must be { "metadata": key }, { "header": name } or { "input": path }' });

  const rule = z.strictObject({
    name: z.string().regex(/^[\w.-]{1,63}$/, "must be 1 to 63 letters, digits, '.', '_' or '-'")
      .describe("Identifies the rule in metrics and errors."),
    match: match.optional().describe("The calls that the rule applies to. Default: all."),
    to: z.array(destination).min(1).max(16)
      .refine(
        (to) => totalPercent(to) <= 100,
        "the percentages must total at most 100; a destination without `percent` has 100",
      )
      .describe("The destinations. Later rules get the share of calls that is left."),
    sticky: sticky.optional().describe("The key by which calls keep their destination."),
    fallback: z.enum(["fail", "next"]).optional().describe(
      "What happens when a destination has no usable node. Default: `next` if the percentages " +
        "total under 100, otherwise `fail`.",
    ),
  });

  return { rule, match, sticky };
}

function listOf(item: z.ZodType): z.ZodType<readonly RoutingRule[]> {
  return z.array(item as z.ZodType<RoutingRule>).max(maxRules).refine(
    (rules) => new Set(rules.map(({ name }) => name)).size === rules.length,
    "each rule needs a name of its own",
  );
}

/** Rules that can be written as JSON. */
export const jsonRules: z.ZodType<readonly RoutingRule[]> = listOf(
  z.lazy(() => ruleSchemas().rule),
);

const programRules = z.lazy(() => {
  const { rule, match, sticky } = ruleSchemas();
  const callback = z.custom((it) => typeof it === "function", "must be a function");
  return listOf(rule.extend({
    match: match.extend({ when: callback.optional() }).optional(),
    sticky: z.union([callback, sticky]).optional(),
  }));
});

/** Returns why a service cannot have rules, or undefined if it can. */
export function serviceProblem(service: string | undefined): string | undefined {
  if (service === undefined) return "routing rules belong to one service; name it";
  if (!serviceName.test(service)) return `${JSON.stringify(service)} is not a service name`;
  if (!isRuntimeService(service)) return undefined;
  return `${service} is a service of the runtime, which routing rules do not apply to`;
}

/** Returns a copy of a program's rules. @throws {MycnetError} `invalid_argument` naming the field. */
export function checkedRules(service: string | undefined, rules: unknown): readonly RoutingRule[] {
  const problem = serviceProblem(service);
  if (problem !== undefined) throw new MycnetError("invalid_argument", problem);
  const { data, error } = programRules.safeParse(rules);
  if (error === undefined) return data;
  const [{ path, message }] = error.issues;
  throw new MycnetError("invalid_argument", `${["rules", ...path].join(".")}: ${message}`);
}
