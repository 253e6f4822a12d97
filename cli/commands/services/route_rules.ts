/** The part of `mycnet route` that lists, sets and explains routing rules. */
import { destinationLabel, fallbackOf, totalPercent } from "@mycnet/protocols/balancing";
import { resolve } from "node:path";
import {
  type ListedRule,
  MycnetError,
  parseJsonc,
  parseJsonInput,
  readText,
  type RuleExplanation,
  textOf,
} from "../../../core/mod.ts";
import { AdminClient } from "../../admin_client.ts";
import { keyValue } from "../../command.ts";
import { type CliIo, readStdin } from "../../io.ts";
import { exitCodes, type Output, printable } from "../../output.ts";
import type { BodyOf } from "../../../plugins/catalog/admin_api.ts";

const maxBytes = 1024 * 1024;
const columns = ["RULE", "SOURCE", "MATCH", "SPLIT", "STICKY", "FALLBACK"];

type Context = Parameters<typeof AdminClient.open>[0] & {
  readonly out: Output;
  readonly io: CliIo;
};

interface ServiceRules {
  readonly service: string;
  readonly rules: readonly ListedRule[];
  /** After a change: how many nodes serve it, and the destinations and methods that none has. */
  readonly servers?: number;
  readonly unmatched?: readonly string[];
}

async function parseRules(text: string, source: string): Promise<unknown> {
  try {
    return await parseJsonc(text, source);
  } catch (error) {
    throw new MycnetError("usage", `invalid JSON at ${textOf(error)}`);
  }
}

function parseInput(text: string): unknown {
  try {
    return parseJsonInput(text);
  } catch (error) {
    throw new MycnetError("usage", `--input is not valid JSON: ${textOf(error)}`);
  }
}

async function rulesIn(source: string, io: CliIo): Promise<unknown> {
  if (/^\s*([[{]|\/\*|\/\/.*\n)/.test(source)) return parseRules(source, "--set-rules");
  if (source === "-") return parseRules(await readStdin(io, maxBytes), "standard input");
  const text = await readText(resolve(io.cwd, source)).catch((error) => {
    throw new MycnetError("usage", `--set-rules: cannot read ${source}: ${textOf(error)}`);
  });
  return parseRules(text, source);
}

function row(rule: ListedRule): string[] {
  const { name, source, match, to, sticky } = rule;
  const { method, metadata, headers, input } = match ?? {};
  const conditions = [
    ...(method === undefined ? [] : [`method=${[method].flat().join("|")}`]),
    ...Object.entries({ metadata, headers, input }).flatMap(([kind, wanted = {}]) =>
      Object.entries(wanted).map(([key, values]) => `${kind}.${key}=${[values].flat().join("|")}`)
    ),
    ...(match?.when === undefined ? [] : ["(function)"]),
  ];
  const left = Number((100 - totalPercent(to)).toFixed(6));
  const split = [
    ...to.map((it) =>
      `${it.percent ?? 100}% ${destinationLabel(it)}${it.shared ? " (shared)" : ""}`
    ),
    ...(left > 0 ? [`${left}% next`] : []),
  ];
  const key = typeof sticky === "object" ? Object.entries(sticky)[0].join(".") : "(function)";
  return [
    name,
    source,
    conditions.join(", ") || "all calls",
    split.join("; "),
    sticky === undefined ? "-" : key,
    fallbackOf(rule),
  ].map((it) => printable(it));
}

/** Returns the query parameter that describes a call, or undefined if the options describe none. */
export function describedCall(
  given: {
    readonly metadata: readonly string[];
    readonly header: readonly string[];
    readonly input: string | undefined;
  },
): string | undefined {
  const { metadata, header, input } = given;
  if (metadata.length + header.length === 0 && input === undefined) return undefined;
  return JSON.stringify({
    metadata: Object.fromEntries(metadata.map((it) => keyValue(it, "--metadata"))),
    headers: Object.fromEntries(header.map((it) => keyValue(it, "--header"))),
    input: input === undefined ? undefined : parseInput(input),
  });
}

/** Prints the rules of a service, and what they do with the described call. */
export function showOutcome(
  out: Output,
  { list, rule, destination, skipped }: RuleExplanation,
): void {
  out.table([...columns, "MATCHES"], list.map((it) => [...row(it), it.matches ? "yes" : "no"]));
  out.line("");
  for (const label of skipped) out.line(printable(`No usable node has ${label}; falling back.`));
  out.line(printable(
    rule === undefined
      ? "No rule takes this call: it goes to the default destination."
      : `Rule "${rule}" sends this call to ${destination}.`,
  ));
  out.line("");
}

/** Runs `--rules`, `--set-rules` or `--clear-rules`. */
export async function ruleCommand(
  context: Context,
  service: string | undefined,
  given: { readonly "set-rules": string | undefined; readonly "clear-rules": boolean },
): Promise<number> {
  const { out, io } = context;
  const { "set-rules": source, "clear-rules": clears } = given;
  if (source !== undefined && clears) {
    throw new MycnetError("usage", "use either --set-rules or --clear-rules");
  }
  const changes = source !== undefined || clears;
  if (changes && service === undefined) throw new MycnetError("usage", "name the service");
  // The node validates them.
  const rules = source === undefined
    ? []
    : await rulesIn(source, io) as BodyOf<"POST /api/v1/routing">["rules"];
  const client = await AdminClient.open(context);
  const services: readonly ServiceRules[] = changes && service !== undefined
    ? [await client.call("POST /api/v1/routing", { body: { service, rules } })]
    : (await client.call("GET /api/v1/routing")).services
      .filter((it) => service === undefined || it.service === service);
  if (out.json) {
    out.value({ services });
    return exitCodes.ok;
  }
  if (changes) out.note(`${clears ? "Cleared" : "Set"} the cluster's rules for ${service}.`);
  const rows = services.flatMap((it) =>
    it.rules.map((rule) => [printable(it.service), ...row(rule)])
  );
  if (rows.length > 0) out.table(["SERVICE", ...columns], rows);
  else out.note("No routing rules are in effect.");
  const [{ servers, unmatched = [] } = {}] = services;
  if (servers === 0 && !clears) out.note(`No node serves ${service} now. Check its name.`);
  else for (const it of unmatched) out.note(printable(`No server has ${it} now.`));
  return exitCodes.ok;
}
