/** Session definitions: a service definition plus the schema and settings of the state. */
import { logLimits } from "../contracts/replication_log.ts";
import type { DefinitionName, ReservedBySessions } from "../contracts/reserved_names.ts";
import type { AnySchema, ErrorSchemas, JsonSchema, StreamMethod } from "../contracts/services.ts";
import type { SessionDefinition, SessionMethods, SessionParts } from "../contracts/sessions.ts";
import type { IndexesOfSchema, SessionIndexes } from "../contracts/session_indexes.ts";
import { parseDuration } from "../kernel/config.ts";
import { MycnetError } from "../kernel/errors.ts";
import type { SchemaResult } from "../kernel/schema.ts";
import { checkIndexes } from "./define_indexes.ts";
import { checkSchema, defineWithRules, methodRules } from "./define_service.ts";
import { describeSchema, type RenderOptions, renderSchema } from "./describe_schema.ts";
import { parseValue } from "./parsing.ts";
import { unknownKey } from "../kernel/schema.ts";
import { oneOf, option, type OptionRules, validateStrictly } from "./options.ts";
import { checkStateSchemaEarly } from "./state_schema.ts";

type AnyParts = SessionParts<AnySchema, SessionMethods, ErrorSchemas, AnySchema | undefined>;

const partRules: OptionRules<AnyParts> = {
  version: option.delegated,
  methods: option.object,
  errors: option.object,
  httpStatuses: option.object,
  retiredFields: option.delegated,
  state: option.delegated,
  events: option.delegated,
  expireAfter: option.delegated,
  expireFrom: oneOf(["lastCall", "lastChange", "creation"]),
  history: option.delegated,
  indexes: option.object,
  stateVersion: {
    expected: "an integer of at least 1",
    accepts: (it) => Number.isSafeInteger(it) && Number(it) >= 1,
  },
  shards: {
    expected: `an integer from 1 to ${logLimits.shards}`,
    accepts: (it) => Number.isInteger(it) && Number(it) >= 1 && Number(it) <= logLimits.shards,
  },
  partitioned: option.boolean,
  durability: oneOf(["disk", "memory"]),
  ifLost: oneOf(["fail", "empty"]),
};

const sessionMethodRules: OptionRules<StreamMethod & Omit<SessionMethods[string], "output">> = {
  ...methodRules,
  readOnly: option.delegated,
  anyCopy: option.delegated,
  outsideEffects: option.delegated,
};

/** Handlers and client functions that are not methods of the definition. */
const reserved: readonly string[] = [
  "create",
  "migrate",
  "subscribe",
  "mycnetTransaction",
  "mycnetChanges",
];

/**
 * Defines a session type: keyed state with one owner, and the methods that read and change it.
 *
 * @example
 * ```ts
 * import { z } from "zod";
 * import { defineSession } from "@mycnet/runtime";
 *
 * const account = defineSession("account", {
 *   version: 1,
 *   state: z.object({ balance: z.int() }),
 *   methods: { add: { input: z.int(), output: z.int() } },
 * });
 * ```
 * @throws {MycnetError} `invalid_argument`, naming the field and what it should be.
 */
export function defineSession<
  S extends AnySchema,
  M extends SessionMethods,
  E extends ErrorSchemas = Readonly<Record<never, never>>,
  V extends AnySchema | undefined = undefined,
  const I extends SessionIndexes = SessionIndexes,
>(
  name: DefinitionName<M, ReservedBySessions>,
  parts: SessionParts<S, M, E, V, I> & {
    readonly indexes?: NoInfer<IndexesOfSchema<S, I>>;
  },
): SessionDefinition<S, M, E, V, I> {
  return defineSessionAs("defineSession", name as string, parts);
}

/** Implements {@linkcode defineSession}. @param caller names the function in errors. */
export function defineSessionAs<
  S extends AnySchema,
  M extends SessionMethods,
  E extends ErrorSchemas,
  V extends AnySchema | undefined,
  I extends SessionIndexes,
>(
  caller: string,
  name: string,
  parts: SessionParts<S, M, E, V, I>,
): SessionDefinition<S, M, E, V, I> {
  validateStrictly<AnyParts>(caller, parts as AnyParts, partRules);
  const { version, methods: given, errors, httpStatuses, retiredFields, ...session } = parts;
  const methods = withoutSubscribe(given);
  const serviceParts = { version, methods, errors, httpStatuses, retiredFields };
  const service = defineWithRules<M, E>(name, serviceParts, sessionMethodRules);
  checkSchema(`${name}: state`, session.state);
  checkStateSchemaEarly(name, session.state);
  if (session.events !== undefined) checkSchema(`${name}: events`, session.events);
  if (session.expireAfter !== undefined) parseDuration(session.expireAfter, `${name}: expireAfter`);
  else if (session.expireFrom !== undefined) {
    throw new MycnetError(
      "invalid_argument",
      `${name}: expireFrom needs expireAfter, such as "1h"`,
    );
  }
  if (session.history !== undefined) checkHistory(name, session.history);
  if (session.indexes !== undefined) checkIndexes(name, parts as AnyParts);
  for (const [method, declared] of Object.entries(methods)) {
    const problem = reserved.includes(method)
      ? "has a name that sessions reserve; choose another"
      : "stream" in declared || "upload" in declared
      ? "cannot stream; declare `events` on the session and call `subscribe` instead"
      : declared.anyCopy && !declared.readOnly
      ? "has anyCopy, which needs readOnly: true, since only the primary takes changes"
      : booleanProblem("readOnly", declared.readOnly) ??
        booleanProblem("anyCopy", declared.anyCopy) ??
        booleanProblem("outsideEffects", declared.outsideEffects);
    if (problem) throw new MycnetError("invalid_argument", `${name}/${method} ${problem}`);
  }
  const own = mapMethods(methods, (it) => it.readOnly ? { ...it, idempotent: true } : it);
  const all = session.events === undefined
    ? own
    : { ...own, subscribe: subscribeMethod(session.events) };
  return Object.freeze({ ...service, methods: all, session: Object.freeze(session) });
}

function checkHistory(name: string, history: number | string): void {
  if (parseDuration(history, `${name}: history`) >= 60_000) return;
  const message = `${name}: history must be at least "1m", not ${JSON.stringify(history)}`;
  throw new MycnetError("invalid_argument", message, { remedy: 'Write a duration such as "7d".' });
}

/** Describes a method's option that is set, but not to a boolean. */
function booleanProblem(key: string, value: unknown): string | undefined {
  if (typeof (value ?? false) === "boolean") return undefined;
  const shown = typeof value === "string" ? JSON.stringify(value) : String(value);
  return `has ${key}: ${shown}; it must be true or false`;
}

/** The `subscribe` methods that definitions were given. */
const subscribeMethods = new WeakSet<object>();

/** Drops the `subscribe` that comes along when another definition's methods are spread. */
function withoutSubscribe<M extends SessionMethods>(methods: M): M {
  if (!subscribeMethods.has(methods?.subscribe)) return methods;
  const { subscribe: _, ...own } = methods;
  return own as M;
}

/** Converts each method. */
function mapMethods<M extends SessionMethods>(methods: M, map: (it: M[string]) => unknown): M {
  const entries = Object.entries(methods) as [string, M[string]][];
  return Object.fromEntries(entries.map(([name, it]) => [name, map(it)])) as M;
}

/** The `subscribe` method. Its items are events, or markers that only carry a position. */
function subscribeMethod(events: AnySchema): StreamMethod {
  const position = { type: "integer", minimum: 0 };
  const input = schemaOf((value = {}) => {
    const unknown = Object.keys(value ?? {}).find((it) => it !== "after");
    if (unknown !== undefined) return { issues: [{ message: unknownKey(unknown, ["after"]) }] };
    const after = (value as { after?: number } | null)?.after;
    if (typeof value === "object" && after === undefined) return { value: {} };
    if (Number.isSafeInteger(after) && after! >= 0) return { value: { after } };
    return { issues: [{ message: "expected an integer of at least 0", path: ["after"] }] };
  }, () => ({ type: "object", properties: { after: position } }));
  const stream = schemaOf((item) => {
    const { sequence, marker, value } = item as Record<string, unknown>;
    if (marker === true) return { value: { sequence, marker } };
    const event = (parsed: SchemaResult<unknown>) =>
      parsed.issues === undefined ? { value: { sequence, value: parsed.value } } : parsed;
    const parsed = parseValue(events, value);
    return parsed instanceof Promise ? parsed.then(event) : event(parsed);
  }, (options) => {
    const others = { sequence: position };
    return { ...describeWithin(others, "value", events, options), required: ["sequence", "value"] };
  });
  const method: StreamMethod = { input, stream, endless: true, idempotent: true };
  subscribeMethods.add(method);
  return method;
}

/** Describes an object that has a schema's output as the property `name`, beside others. */
export function describeWithin(
  others: Readonly<Record<string, JsonSchema>>,
  name: string,
  schema: AnySchema | undefined,
  options: RenderOptions,
): JsonSchema {
  const isDescribed = describeSchema(schema, "output") !== undefined;
  // References to the root of the schema must follow it to its new place.
  const text = JSON.stringify(isDescribed ? renderSchema(schema!, "output", options) : {})
    .replaceAll(/"\$ref":"#(?!\/\$defs)/g, `"$ref":"#/properties/${name}`);
  const { $schema: _dialect, $defs, ...inner } = JSON.parse(text);
  return { type: "object", properties: { ...others, [name]: inner }, ...($defs && { $defs }) };
}

/** Returns a Standard Schema. `json` throws if there is no JSON Schema. */
export function schemaOf(
  validate: AnySchema["~standard"]["validate"],
  json: (options: RenderOptions) => JsonSchema,
): AnySchema {
  const jsonSchema = { input: json, output: json };
  return { "~standard": { version: 1, vendor: "mycnet", validate, jsonSchema } };
}
