/**
 * Service definitions: the contract between servers and clients.
 *
 * A definition is data: a name, a version and each method's schemas. The client's functions, the
 * handlers' types and the directory's JSON Schemas derive from it. A schema has an input type
 * (before parsing) and an output type (after). A sender uses the first, and a receiver the second.
 */
import type { DefinitionName, ReservedByServices } from "../contracts/reserved_names.ts";
import type {
  AnySchema,
  ErrorSchemas,
  JsonSchema,
  MethodDefinition,
  MethodDescription,
  Methods,
  ServiceDefinition,
  ServiceDescription,
  ServiceParts,
  StreamMethod,
} from "../contracts/services.ts";
import { parseDuration } from "../kernel/config.ts";
import { MycnetError } from "../kernel/errors.ts";
import type { SchemaIssue } from "../kernel/schema.ts";
import { acceptsUndefined, approximateSchema } from "./approximate_schema.ts";
import { exactSchema } from "./describe_schema.ts";
import { CallError } from "./failure.ts";
import { nullable, option, type OptionRules, validateOptions } from "./options.ts";
import { formatIssues, problemsOf } from "./parsing.ts";

/** With `name`, so that a new version can spread the previous definition. */
type AnyParts = Record<keyof ServiceDefinition, unknown>;

const partRules: OptionRules<AnyParts> = nullable<AnyParts>({
  name: option.delegated,
  version: option.delegated,
  methods: option.object,
  errors: option.object,
  httpStatuses: option.object,
  retiredFields: option.delegated,
});

/** The options of a service's method. */
export const methodRules: OptionRules<StreamMethod> = nullable<StreamMethod>({
  input: option.delegated,
  output: option.delegated,
  stream: option.delegated,
  upload: option.delegated,
  timeout: option.delegated,
  idempotent: option.boolean,
  endless: option.boolean,
});

/**
 * Defines a service.
 *
 * @example
 * ```ts
 * import { defineService } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const greeter = defineService("greeter", {
 *   version: 1,
 *   methods: {
 *     hello: { input: z.object({ name: z.string() }), output: z.string(), idempotent: true },
 *     tail: { input: z.object({ file: z.string() }), stream: z.string() },
 *   },
 * });
 * ```
 * @throws {MycnetError} `invalid_argument`, naming the field and what it should be.
 */
export function defineService<
  M extends Methods,
  E extends ErrorSchemas = Readonly<Record<never, never>>,
>(name: DefinitionName<M, ReservedByServices>, parts: ServiceParts<M, E>): ServiceDefinition<M, E> {
  return defineWithRules(name as string, parts, methodRules);
}

/** Like {@linkcode defineService}, for methods that may have further options. */
export function defineWithRules<M extends Methods, E extends ErrorSchemas>(
  name: string,
  parts: ServiceParts<M, E>,
  rules: OptionRules<StreamMethod>,
): ServiceDefinition<M, E> {
  validateOptions<Partial<AnyParts>>("defineService", parts, partRules);
  const { version, methods, errors = {} as E } = parts;
  if (typeof name !== "string" || !serviceName.test(name)) {
    throw invalid(
      `the service name ${JSON.stringify(name)} must be a letter followed by at most 62 ` +
        `letters, digits, ".", "_" or "-"`,
    );
  }
  if (!Number.isSafeInteger(version) || version < 1) {
    throw invalid(`${name}: version is ${version}; it must be an integer of at least 1`);
  }
  const names = Object.keys(methods ?? {});
  if (names.length === 0) throw invalid(`${name}: methods is empty; a service needs at least one`);
  for (const method of names) {
    checkName(`${name}: the method name`, method);
    checkMethod(`${name}/${method}`, methods[method], rules);
  }
  for (const error of Object.keys(errors)) {
    checkName(`${name}: the error name`, error);
    checkSchema(`${name}: errors.${error}`, errors[error]);
  }
  const httpStatuses = parts.httpStatuses as ServiceDefinition["httpStatuses"];
  for (const [error, status] of Object.entries(httpStatuses ?? {})) {
    if (!Object.hasOwn(errors, error)) {
      throw invalid(`${name}: httpStatuses.${error} is not a declared error; add it to errors`);
    }
    if (!Number.isInteger(status) || status < 400 || status > 499) {
      throw invalid(`${name}: httpStatuses.${error} is ${status}; it must be from 400 to 499`);
    }
  }
  const { retiredFields } = parts;
  checkRetiredFields(name, retiredFields ?? []);
  return Object.freeze({
    name,
    version,
    methods,
    errors,
    ...(httpStatuses && { httpStatuses }),
    ...(retiredFields && { retiredFields }),
  });
}

/** @throws `invalid_argument` unless the option is a list of names. */
export function checkRetiredFields(service: string, fields: unknown): void {
  if (Array.isArray(fields) && fields.every((it) => typeof it === "string" && it !== "")) return;
  throw invalid(`${service}: retiredFields must be a list of field names, such as ["author.bio"]`);
}

/** Matches a valid service name. */
export const serviceName = /^[A-Za-z][A-Za-z0-9._-]{0,62}$/;
const methodName = /^[A-Za-z][A-Za-z0-9_]{0,62}$/;

/** Names that plain objects have or JavaScript calls itself: `await` treats `then` as a promise. */
const reserved: ReadonlySet<string> = new Set([
  "then",
  "toJSON",
  ...Object.getOwnPropertyNames(Object.prototype),
]);

export function kindOf(method: MethodDefinition): MethodDescription["kind"] {
  if (method.stream === undefined) return method.upload === undefined ? "unary" : "upload";
  return method.upload === undefined ? "stream" : "duplex";
}

function checkName(what: string, name: string): void {
  if (reserved.has(name)) {
    throw invalid(`${what} ${JSON.stringify(name)} is reserved in JavaScript; choose another`);
  }
  if (!methodName.test(name)) {
    throw invalid(
      `${what} ${JSON.stringify(name)} must be a letter followed by at most 62 letters, ` +
        `digits or "_"`,
    );
  }
}

function checkMethod(
  where: string,
  method: MethodDefinition,
  rules: OptionRules<StreamMethod>,
): void {
  if (typeof method !== "object" || method === null) {
    throw invalid(`${where} must be an object with input, and either output or stream`);
  }
  validateOptions(where, method as StreamMethod, rules);
  checkSchema(`${where}: input`, method.input);
  if ((method.output === undefined) === (method.stream === undefined)) {
    throw invalid(`${where} needs either output (one response) or stream (items), but not both`);
  }
  if (method.output !== undefined) checkSchema(`${where}: output`, method.output);
  if (method.stream !== undefined) checkSchema(`${where}: stream`, method.stream);
  if (method.upload !== undefined) checkSchema(`${where}: upload`, method.upload);
  if (method.timeout !== undefined) parseDuration(method.timeout, `${where}: timeout`);
}

/** @throws `invalid_argument` unless the value is a Standard Schema. */
export function checkSchema(where: string, schema: AnySchema | undefined): void {
  const standard = schema?.["~standard"];
  if (typeof standard?.validate !== "function") {
    throw invalid(
      `${where} is not a schema; use a Standard Schema such as zod, valibot or arktype`,
    );
  }
}

function invalid(message: string): MycnetError {
  return new MycnetError("invalid_argument", message);
}

/** Creates the error for an input or uploaded item that does not match its schema. */
export function inputError(issues: readonly SchemaIssue[], what = "the input"): CallError {
  return new CallError("invalid_argument", `${what} is invalid: ${formatIssues(issues)}`, {
    details: problemsOf(issues),
  });
}

/** The runtime's own methods of a session type. */
const hiddenMethods: readonly string[] = ["mycnetTransaction", "mycnetChanges"];

/** The schemas that gateways publish for a definition of the runtime, by method. */
export type DocumentedMethods = Readonly<Record<string, MethodDescription["documented"]>>;

/** Describes a service for the directory, with JSON Schemas where they are available. */
export function describeService(definition: ServiceDefinition): ServiceDescription {
  // A workflow's other methods are for nodes. What the directory lacks, no gateway can call.
  const { workflowMethods } = definition as { workflowMethods?: readonly string[] };
  const { documented = {} } = definition as { documented?: DocumentedMethods };
  const isSession = isSessionType(definition);
  // The runtime's own services stay compatible without a comparison of their fields.
  const isCompared = isSession || !definition.name.startsWith("mycnet.");
  const errors = definition.name.startsWith("mycnet.")
    ? []
    : Object.entries(definition.errors ?? {});
  return {
    name: definition.name,
    version: definition.version,
    methods: Object.entries(definition.methods)
      .filter(([name]) => !hiddenMethods.includes(name) || !isSession)
      .filter(([name]) => workflowMethods?.includes(name) ?? true)
      .map(([name, method]) => ({
        ...describeMethod(name, method, isSession, isCompared),
        ...(documented[name] && { documented: documented[name] }),
      })),
    ...(errors.length > 0 && { errors: Object.fromEntries(errors.map(describeError)) }),
    ...(definition.httpStatuses && { httpStatuses: definition.httpStatuses }),
    ...(definition.retiredFields && { retiredFields: definition.retiredFields }),
    ...(isSession && { session: true }),
    ...(workflowMethods && { workflow: true }),
  };
}

function describeError([name, schema]: [string, AnySchema]): [string, JsonSchema] {
  const { $schema: _dialect, ...described } = approximateSchema(schema, "output") ?? {};
  return [name, described];
}

/** Returns true for a definition that `defineSession` created. */
export function isSessionType(definition: ServiceDefinition): boolean {
  return (definition as { session?: unknown } | undefined)?.session !== undefined;
}

/**
 * Describes a method for the directory.
 * @param isCompared false to leave out approximate schemas, which only comparisons and gateways use.
 */
export function describeMethod(
  name: string,
  method: MethodDefinition & Pick<MethodDescription, "readOnly" | "anyCopy" | "stateVersion">,
  isSession: boolean,
  isCompared = true,
): MethodDescription {
  const input = exactSchema(method.input, "input");
  const uploadItem = exactSchema(method.upload, "input");
  const output = exactSchema(method.output, "output");
  const streamItem = exactSchema(method.stream, "output");
  const rough = (part: string, given: AnySchema | undefined, side: "input" | "output") => {
    const schema = isCompared ? approximateSchema(given, side) : undefined;
    const { $schema: _dialect, ...rest } = schema ?? {};
    const isInformative = Object.keys(rest).length > 0;
    return schema && (isSession || isInformative) ? { [part]: rest } : undefined;
  };
  const approximate = {
    ...(!input && rough("input", method.input, "input")),
    ...(!output && rough("output", method.output, "output")),
    ...(!uploadItem && rough("uploadItem", method.upload, "input")),
    ...(!streamItem && rough("streamItem", method.stream, "output")),
  };
  const answer = output ?? streamItem ?? approximate.output ?? approximate.streamItem;
  const optionalOutput = isCompared && Object.keys(answer ?? {}).some((it) => it !== "$schema") &&
    acceptsUndefined(method.output ?? method.stream!);
  return {
    name,
    kind: kindOf(method),
    idempotent: method.idempotent ?? false,
    ...(method.stream !== undefined && method.endless && { endless: true }),
    ...(method.timeout !== undefined && { timeoutMs: parseDuration(method.timeout) }),
    ...(input && { input }),
    ...(output && { output }),
    ...(uploadItem && { uploadItem }),
    ...(streamItem && { streamItem }),
    ...(isSession && method.readOnly && { readOnly: true }),
    ...(isSession && method.anyCopy && { anyCopy: true }),
    ...(isSession && method.stateVersion &&
      { stateVersion: method.stateVersion, wholeRecords: true }),
    ...(Object.keys(approximate).length > 0 && { approximate }),
    ...(optionalOutput && { optionalOutput }),
  };
}

/** Returns true if a schema declares a field at any depth. */
export function hasFields(schema: unknown): boolean {
  if (typeof schema !== "object" || schema === null) return false;
  return "properties" in schema || Object.values(schema).some(hasFields);
}
