/**
 * The Standard Schema interface (https://standardschema.dev), and readable validation errors.
 *
 * zod, valibot and arktype implement the interface. No public type names a library's own schema
 * type.
 */
import { textOf } from "@mycnet/protocols/text";
import { didYouMean } from "./nearest.ts";

/** One problem found by a schema. */
export interface SchemaIssue {
  /** The description of the problem. */
  readonly message: string;
  /** The path of the invalid field, outermost key first. */
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** The result of validation: a value, or at least one issue. */
export type SchemaResult<Out> =
  | { readonly value: Out; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

/** A schema that accepts `In` and yields `Out`. Any Standard Schema is compatible. */
export interface Schema<In = unknown, Out = In> {
  /** Standard Schema, version 1. */
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Out> | Promise<SchemaResult<Out>>;
    /** Phantom: carries the types. */
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
    /** The schema as JSON Schema, where the library offers it (zod does). */
    readonly jsonSchema?: {
      readonly input: (options: { target: "draft-2020-12" }) => Record<string, unknown>;
      readonly output: (options: { target: "draft-2020-12" }) => Record<string, unknown>;
    };
  };
}

/** A JSON Schema (draft 2020-12). */
export type JsonSchema = Readonly<Record<string, unknown>>;

/** The input type of a schema. */
export type SchemaInput<S> = S extends Schema<infer In, infer _Out> ? In : never;

/** The output type of a schema, after parsing. */
export type SchemaOutput<S> = S extends Schema<infer _In, infer Out> ? Out : never;

/** One problem in a configuration. */
export interface ConfigIssue {
  /** The field, e.g. `["tls", "certPath"]`. */
  readonly path: readonly (string | number)[];
  /** The description of the problem and of the expected value. */
  readonly message: string;
}

/** The result of parsing a configuration. */
export type ParsedConfig =
  | { readonly ok: true; readonly value: unknown }
  | { readonly ok: false; readonly issues: readonly ConfigIssue[] };

/**
 * Parses a value with a synchronous schema. Problems are returned as readable messages, each with
 * its field path. Never throws.
 */
export function parseWith(
  schema: Schema<unknown, unknown>,
  value: unknown,
  jsonSchema: () => Readonly<Record<string, unknown>> = () => jsonSchemaOf(schema),
): ParsedConfig {
  try {
    const result = validateOnce(schema, value);
    if (result instanceof Promise) {
      result.catch(() => {}); // Avoid an unhandled rejection.
      const message = "the schema is asynchronous; a configuration schema must be synchronous";
      return { ok: false, issues: [{ path: [], message }] };
    }
    if (result.issues === undefined) return { ok: true, value: result.value };
    return { ok: false, issues: describeIssues(result.issues, value, jsonSchema) };
  } catch (error) {
    const message = `the schema threw: ${textOf(error)}`;
    return { ok: false, issues: [{ path: [], message }] };
  }
}

/** zod's `safeParse`, which has an option that the standard interface lacks. */
interface ZodSchema<Out> extends Schema<unknown, Out> {
  safeParse(
    value: unknown,
    options: { readonly jitless: boolean },
  ): { readonly data: Out; readonly error?: undefined } | {
    readonly error: { readonly issues: readonly SchemaIssue[] };
  };
}

/** Validates with zod's code generation off, because that pays off only for repeated use. */
function validateOnce<Out>(
  schema: Schema<unknown, Out>,
  value: unknown,
): ReturnType<Schema<unknown, Out>["~standard"]["validate"]> {
  if (schema["~standard"].vendor !== "zod") return schema["~standard"].validate(value);
  const result = (schema as ZodSchema<Out>).safeParse(value, { jitless: true });
  return result.error === undefined ? { value: result.data } : { issues: result.error.issues };
}

/** Returns the input's JSON Schema without `$schema`, or `{}` if the library provides none. */
export function jsonSchemaOf(schema: Schema<unknown, unknown>): Readonly<Record<string, unknown>> {
  const render = schema["~standard"].jsonSchema;
  if (render === undefined) return {};
  const { $schema: _, ...rest } = render.input({ target: "draft-2020-12" });
  return rest;
}

/** A field path, outermost key first. */
export type Path = readonly (string | number)[];

/** Formats an issue as `a.b[0].c: message`, or as just the message if the path is empty. */
export function formatIssue({ path, message }: ConfigIssue, prefix: Path = []): string {
  const at = formatPath([...prefix, ...path]);
  return at === "" ? message : `${at}: ${message}`;
}

/** Formats a path, e.g. `["a", 0, "b"]` as `a[0].b`. */
export function formatPath(path: Path): string {
  return path.reduce<string>((text, key) => {
    if (typeof key === "number") return `${text}[${key}]`;
    return text === "" ? key : `${text}.${key}`;
  }, "");
}

/** Formats the message for an unknown key, with a suggestion or the list of valid keys. */
export function unknownKey(key: string, known: Iterable<string>): string {
  const names = [...known];
  const hint = didYouMean(key, names);
  if (hint !== "") return `unknown key "${key}"${hint}`;
  if (names.length === 0) return `unknown key "${key}"`;
  return `unknown key "${key}"; valid keys are ${names.map((name) => `"${name}"`).join(", ")}`;
}

// Error messages for configurations: the field, the problem, and the closest known name.
//
// zod's extra details (codes, unknown keys, union branches) are used if present. Other libraries
// work too, with less specific messages. The valid key names come from the JSON Schema.

/** The details that zod adds to an issue. */
interface DetailedIssue extends SchemaIssue {
  readonly code?: string;
  readonly keys?: readonly string[];
  readonly errors?: readonly (readonly DetailedIssue[])[];
}

interface DescribedIssue extends ConfigIssue {
  readonly isUnknownKey?: boolean;
}

/** The maximum number of issues reported for one configuration. */
const maxIssues = 50;
/** zod's default message for a union. */
const unionMessage = "Invalid input";

/**
 * Converts schema issues to readable messages.
 * @param input the validated value, to tell a missing field from a wrong one.
 * @param schema returns the input's JSON Schema. It is called only for unknown keys.
 */
function describeIssues(
  issues: readonly SchemaIssue[],
  input: unknown,
  schema: () => JsonSchema,
): ConfigIssue[] {
  const described = issues.slice(0, maxIssues).flatMap((issue) =>
    describe(issue, [], input, schema)
  );
  // Unknown keys first: a misspelt field also shows up as a missing one.
  const rank = ({ isUnknownKey }: DescribedIssue) => isUnknownKey ? 0 : 1;
  return described.sort((a, b) => rank(a) - rank(b)).slice(0, maxIssues)
    .map(({ path, message }) => ({ path, message }));
}

function describe(
  issue: DetailedIssue,
  base: Path,
  input: unknown,
  schema: () => JsonSchema,
): DescribedIssue[] {
  const path = [...base, ...(issue.path ?? []).map(asKey)];
  if (issue.code === "unrecognized_keys" && issue.keys !== undefined) {
    const known = knownKeys(schema(), path);
    return issue.keys.map((key) => ({ path, message: unknownKey(key, known), isUnknownKey: true }));
  }
  if (issue.code === "invalid_union" && issue.message === unionMessage) {
    const branches = issue.errors ?? [];
    const best = branches.toSorted((a, b) => depth(b) - depth(a))[0];
    if (best !== undefined && depth(best) > 0) {
      return best.flatMap((inner) => describe(inner, path, input, schema));
    }
    const either = branches.map((branch) => lowerFirst(branch[0]?.message ?? ""));
    return [{ path, message: alternatives(either) || lowerFirst(issue.message) }];
  }
  if (issue.code === "invalid_type" && valueAt(input, path) === undefined) {
    return [{ path, message: `is required (${lowerFirst(issue.message)})` }];
  }
  return [{ path, message: lowerFirst(issue.message) }];
}

/**
 * Joins the errors of a union's branches. Branches whose type matched the value take precedence.
 */
function alternatives(messages: readonly string[]): string {
  const typeIssue = /^invalid input: expected (.+?)(?:, received \w+)?$/;
  const specific = messages.filter((message) => !typeIssue.test(message));
  if (specific.length > 0 || messages.length === 0) return specific.join(", or ");
  return `expected ${messages.map((message) => message.replace(typeIssue, "$1")).join(" or ")}`;
}

/**
 * Returns the depth of a union branch's errors. The deepest branch is most likely the intended one.
 */
function depth(branch: readonly DetailedIssue[]): number {
  return Math.max(
    0,
    ...branch.map(({ path, code }) => (path?.length ?? 0) + (code === "unrecognized_keys" ? 1 : 0)),
  );
}

/** The names that are allowed at a path of a JSON Schema, through unions and references. */
function knownKeys(root: JsonSchema, path: Path): string[] {
  let nodes = expand(root, root);
  for (const key of path) {
    nodes = nodes.flatMap((node) => expand(child(node, key), root));
  }
  const names = nodes.flatMap((node) => [
    ...Object.keys(asObject(node.properties)),
    ...asArray(asObject(node.propertyNames).enum).map(String),
  ]);
  return [...new Set(names)];
}

function child(node: JsonSchema, key: string | number): unknown {
  if (typeof key === "number") {
    return asArray(node.prefixItems)[key] ?? node.items;
  }
  const properties = asObject(node.properties);
  return Object.hasOwn(properties, key) ? properties[key] : node.additionalProperties;
}

/** Returns a schema with its union branches and reference targets. `depth` bounds recursion. */
function expand(node: unknown, root: JsonSchema, depth = 0): JsonSchema[] {
  if (depth > 8 || typeof node !== "object" || node === null) return [];
  const schema = node as JsonSchema;
  const nested = [...asArray(schema.anyOf), ...asArray(schema.oneOf), ...asArray(schema.allOf)];
  if (typeof schema.$ref === "string") nested.push(resolve(schema.$ref, root));
  return [schema, ...nested.flatMap((inner) => expand(inner, root, depth + 1))];
}

function resolve(reference: string, root: JsonSchema): unknown {
  if (!reference.startsWith("#")) return undefined;
  return reference.split("/").slice(1).reduce<unknown>(
    (node, part) => asObject(node)[part.replaceAll("~1", "/").replaceAll("~0", "~")],
    root,
  );
}

function asKey(segment: PropertyKey | { readonly key: PropertyKey }): string | number {
  const key = typeof segment === "object" ? segment.key : segment;
  return typeof key === "symbol" ? String(key) : key;
}

function valueAt(value: unknown, path: Path): unknown {
  return path.reduce<unknown>((at, key) => asObject(at)[key], value);
}

function asObject(value: unknown): Readonly<Record<string | number, unknown>> {
  return typeof value === "object" && value !== null ? value as Record<string, unknown> : {};
}

function asArray(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

/** Lower-cases zod's messages, because they follow a colon here. */
function lowerFirst(message: string): string {
  return message.charAt(0).toLowerCase() + message.slice(1);
}
