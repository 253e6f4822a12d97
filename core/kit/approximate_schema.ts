/**
 * How the directory describes the values that JSON lacks, and how gateways publish them.
 *
 * The directory describes such a value as any value, with its type as the title. Nodes compare
 * descriptions as text, so another form would make equal schemas differ between releases.
 */
import type {
  AnySchema,
  JsonSchema,
  MethodDescription,
  ServiceDescription,
} from "../contracts/services.ts";
import { isPlain } from "../kernel/config.ts";
import { describeSchema, type NonJsonValue, type SchemaSide } from "./describe_schema.ts";

/** What the HTTP protocol's wrappers hold, by their key, which is also the title. */
const wrapped = new Map<unknown, JsonSchema>([
  ["$date", { type: "string", format: "date-time" }],
  ["$bigint", { type: "string", pattern: "^-?[0-9]+$" }],
  ["$bytes", { type: "string", contentEncoding: "base64" }],
]);
/** The keywords whose value is a schema or a list of schemas. */
const schemaKeywords = ["items", "prefixItems", "additionalProperties", "anyOf", "oneOf", "allOf"];
/** The keywords whose value has schemas by name. */
const namingKeywords = ["properties", "patternProperties", "$defs"];
/** Bounds the stack on a schema from another node. */
const maxDepth = 100;

/** Returns the directory's description of a schema that has values which JSON lacks. */
export function approximateSchema(
  schema: AnySchema | undefined,
  side: SchemaSide,
): JsonSchema | undefined {
  return describeSchema(schema, side, titled);
}

/** Marks a description within another, so that its references keep referring to its own root. */
export function embedded(schema: JsonSchema): JsonSchema {
  return { ...schema, $schema: "" };
}

/** True if an application's schema takes undefined. No library's description says so. */
export function acceptsUndefined({ "~standard": standard }: AnySchema): boolean {
  // The runtime's own schemas pass on any value, because it is checked elsewhere.
  if (standard.vendor === "mycnet") return false;
  try {
    const result = standard.validate(undefined);
    if (!(result instanceof Promise)) return result.issues === undefined;
    result.catch(() => {});
  } catch {
    // A transform has not expected it.
  }
  return false;
}

/** Returns a service with all its schemas as clients of the HTTP protocol write their values. */
export function publishedService(service: ServiceDescription): ServiceDescription {
  const errors = Object.entries(service.errors ?? {})
    .map(([name, schema]) => [name, published(schema, ["#"], "#")]);
  return {
    ...service,
    methods: service.methods.map(publishedMethod),
    ...(service.errors && { errors: Object.fromEntries(errors) }),
  };
}

/** True if each item that a method uploads, or streams, is a `Uint8Array`. */
export function hasByteItems(
  method: MethodDescription,
  part: "uploadItem" | "streamItem",
): boolean {
  return method.approximate?.[part]?.title === "$bytes";
}

function titled(value: NonJsonValue): JsonSchema | undefined {
  if ("items" in value) return value;
  // The reference keeps a comparison from taking two such parts for equal.
  if (value.type === "recursion") return { title: "$recursion", $ref: "#" };
  return value.type === "other" ? undefined : { title: `$${value.type}` };
}

function publishedMethod(
  { approximate, documented, optionalOutput, ...method }: MethodDescription,
): MethodDescription {
  const given = [...Object.entries(approximate ?? {}), ...Object.entries(documented ?? {})];
  const parts: Record<string, JsonSchema> = Object.fromEntries(
    given.filter(([, schema]) => schema !== undefined && Object.keys(schema).length > 0),
  );
  const answer = method.kind === "stream" || method.kind === "duplex" ? "streamItem" : "output";
  const declared = parts[answer] ?? method[answer];
  const undeclared = undeclaredAnswer({ ...method, optionalOutput });
  if (declared && undeclared) parts[answer] = { anyOf: [embedded(declared), undeclared] };
  const schemas = Object.entries(parts).map(([part, it]) => [part, published(it, ["#"], "#")]);
  return { ...method, ...Object.fromEntries(schemas) };
}

/** Describes what a gateway may answer besides the values of a method's schema. */
function undeclaredAnswer(
  { name, stateVersion, optionalOutput }: MethodDescription,
): JsonSchema | undefined {
  const isOfTable = stateVersion !== undefined;
  if (optionalOutput || (isOfTable && name === "get")) return { type: "null" };
  // A client that may not read the record gets an empty object.
  if (isOfTable && name === "update") return { type: "object", additionalProperties: false };
}

/**
 * @param path the JSON Pointer of the result.
 * @param root the pointer of the document to which its references refer.
 */
function published(schema: unknown, path: readonly string[], root: string): unknown {
  if (path.length > maxDepth) return {};
  if (Array.isArray(schema)) return schema.map((it, at) => published(it, [...path, `${at}`], root));
  if (!isPlain(schema)) return schema;
  const { $schema, ...own } = schema;
  const base = $schema === undefined ? root : path.join("/");
  const part = (inner: unknown, ...steps: string[]): unknown =>
    published(inner, [...path, ...steps.map(escaped)], base);
  const { title, type, items, ...notes } = own;
  if (title === "$recursion") return {};
  if (wrapped.has(title)) return { ...notes, ...wrapper(String(title), wrapped.get(title)) };
  if (type === "set") {
    const values = part(items, "properties", "$set", "items");
    return { ...notes, ...wrapper("$set", { type: "array", items: values }) };
  }
  if (type === "map") {
    const sides = Object.values(Object(Object(items).properties));
    const prefixItems = part(sides, "properties", "$map", "items", "prefixItems");
    const entries = { type: "array", items: { type: "array", prefixItems } };
    return { ...notes, ...wrapper("$map", entries) };
  }
  if (typeof own.$ref === "string") own.$ref = own.$ref.replace("#", () => base);
  for (const keyword of schemaKeywords.filter((it) => it in own)) {
    own[keyword] = part(own[keyword], keyword);
  }
  for (const keyword of namingKeywords.filter((it) => it in own)) {
    const named = Object.entries(Object(own[keyword]));
    own[keyword] = Object.fromEntries(named.map(([name, it]) => [name, part(it, keyword, name)]));
  }
  return own;
}

function wrapper(key: string, content: unknown): JsonSchema {
  return {
    type: "object",
    properties: { [key]: content },
    required: [key],
    additionalProperties: false,
  };
}

/** Escapes a step of a JSON Pointer (RFC 6901). */
function escaped(step: string): string {
  return step.replaceAll("~", "~0").replaceAll("/", "~1");
}
