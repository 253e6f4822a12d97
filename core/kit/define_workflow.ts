/** Workflow definitions. */
import type { AnySchema } from "../contracts/services.ts";
import type { SignalSchemas, WorkflowDefinition, WorkflowParts } from "../contracts/workflows.ts";
import { durationIn, integerIn } from "./define_queue.ts";
import { checkRetiredFields, checkSchema, serviceName } from "./define_service.ts";
import { invalidOption, option, type OptionRules, validateStrictly } from "./options.ts";

type AnyParts = WorkflowDefinition["workflow"];

const partRules: OptionRules<AnyParts> = {
  version: option.count,
  input: option.delegated,
  output: option.delegated,
  signals: option.object,
  replies: option.object,
  status: option.delegated,
  events: option.delegated,
  retiredFields: option.delegated,
  // A start that is retried across a failover must still find its run.
  keep: durationIn("1m", "36500d"),
  keepFailed: durationIn("1m", "36500d"),
  // A listing asks every shard, and the cursor of a bulk change names each.
  shards: integerIn(1, 256),
  blockOnBugs: option.boolean,
};

/**
 * Defines a durable workflow: its name, and the schemas of its input, result and signals.
 *
 * @example
 * ```ts
 * import { defineWorkflow } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const signup = defineWorkflow("signup", {
 *   version: 1,
 *   input: z.email(),
 *   signals: { confirm: z.boolean() },
 * });
 * ```
 * @throws {MycnetError} `invalid_argument`, naming the field and what it should be.
 */
export function defineWorkflow<
  I extends AnySchema,
  O extends AnySchema | undefined = undefined,
  S extends SignalSchemas = Readonly<Record<never, never>>,
  R extends SignalSchemas = Readonly<Record<never, never>>,
  T extends AnySchema | undefined = undefined,
  E extends AnySchema | undefined = undefined,
>(name: string, parts: WorkflowParts<I, O, S, R, T, E>): WorkflowDefinition<I, O, S, R, T, E> {
  checkName("the name", name);
  validateStrictly<AnyParts>("defineWorkflow", parts, partRules);
  if (parts?.version === undefined) throw invalidOption("defineWorkflow", "version is required");
  checkSchema(`${name}: input`, parts.input);
  checkRetiredFields(name, parts.retiredFields ?? []);
  for (const field of ["output", "status", "events"] as const) {
    if (parts[field] !== undefined) checkSchema(`${name}: ${field}`, parts[field]);
  }
  for (const [signal, schema] of Object.entries<AnySchema>(parts.replies ?? {})) {
    checkSchema(`${name}: replies.${signal}`, schema);
    if (Object.hasOwn(parts.signals ?? {}, signal)) continue;
    throw invalidOption("defineWorkflow", `replies.${signal} needs a signal of that name`);
  }
  for (const [signal, schema] of Object.entries<AnySchema>(parts.signals ?? {})) {
    checkName("the signal", signal);
    checkSchema(`${name}: signals.${signal}`, schema);
  }
  return Object.freeze({ name, workflow: Object.freeze({ ...parts }) });
}

function checkName(what: string, name: string): void {
  if (typeof name === "string" && serviceName.test(name)) return;
  const rule = "a letter and up to 62 more letters, digits or . _ -";
  throw invalidOption("defineWorkflow", `${what} ${JSON.stringify(name)} must be ${rule}`);
}

/** Returns true for a definition that `defineWorkflow` created. */
export function isWorkflow(definition: unknown): definition is WorkflowDefinition {
  return (definition as WorkflowDefinition | undefined)?.workflow?.input !== undefined;
}

/** @throws `invalid_argument` unless the value comes from `defineWorkflow`. */
export function checkWorkflow(method: string, definition: WorkflowDefinition): void {
  if (!isWorkflow(definition)) {
    throw invalidOption(method, "expected a definition from defineWorkflow");
  }
}
