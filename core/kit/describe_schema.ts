/**
 * Describes a schema of any library as JSON Schema, for the deploy check, the field guards and OpenAPI.
 *
 * A library refuses to describe a whole schema if JSON lacks one of its values, such as a date. So
 * each library is told how to describe those values, and the fields around them stay visible.
 */
import { z } from "zod";
import type { AnySchema, JsonSchema } from "../contracts/services.ts";

/** What a schema takes, or what it gives. */
export type SchemaSide = "input" | "output";

/**
 * A value that JSON lacks. Nothing is known about an `other`, such as a transform's output. A
 * `recursion` is a set or a map within itself.
 */
export type NonJsonValue =
  | { readonly type: "date" | "bigint" | "bytes" | "other" | "recursion" }
  | { readonly type: "set" | "map"; readonly items: JsonSchema };

/** Returns what a description says about such a value. Undefined allows any value. */
export type NonJsonFormat = (value: NonJsonValue) => JsonSchema | undefined;

/** The options of Standard JSON Schema. */
export interface RenderOptions {
  readonly target: "draft-2020-12";
  readonly libraryOptions?: object;
}

/** What Valibot says about a part that it has converted. */
interface ValibotContext {
  readonly valibotSchema: { readonly type: string; readonly class?: unknown };
  readonly jsonSchema: JsonSchema;
  readonly errors?: readonly string[] | undefined;
}

/** What ArkType says about a part that it cannot convert. */
interface ArkTypeContext {
  readonly code: string;
  /** The part without what cannot be converted, such as a predicate. */
  readonly base: JsonSchema;
  readonly domain?: string;
  readonly proto?: unknown;
}

const target = "draft-2020-12";
/** Of these parts of zod, only a detail has no JSON form, such as a default that is a bigint. */
const partlyDescribed: readonly string[] = ["default", "prefault", "catch", "number", "object"];
/** The codes with which ArkType reports a value that JSON lacks. */
const arkTypeValues: readonly string[] = ["date", "proto", "domain", "unit"];

/**
 * Returns the JSON Schema of one side of a schema, or undefined if its library offers none.
 * @param format by default, a value that JSON lacks is described as a {@linkcode NonJsonValue}.
 */
export function describeSchema(
  schema: AnySchema | undefined,
  side: SchemaSide,
  format: NonJsonFormat = (it) => it,
): JsonSchema | undefined {
  try {
    return schema && new Describer(side, format).describe(schema);
  } catch {
    return undefined;
  }
}

/** Like {@linkcode describeSchema} for the input, but it throws the library's error. */
export function requireDescription(schema: AnySchema): JsonSchema {
  return new Describer("input", (it) => it).describe(schema);
}

/** Returns the JSON Schema of a side if all its values are JSON, and otherwise undefined. */
export function exactSchema(
  schema: AnySchema | undefined,
  side: SchemaSide,
): JsonSchema | undefined {
  // ArkType would describe such a value as any value, where other libraries throw.
  const fallback = ({ code, base }: ArkTypeContext): JsonSchema => {
    if (arkTypeValues.includes(code)) throw new TypeError("JSON lacks this value");
    return base;
  };
  try {
    return schema && asJson(renderSchema(schema, side, { target, libraryOptions: { fallback } }));
  } catch {
    return undefined;
  }
}

/** Asks a schema's library for its JSON Schema. It throws if there is none. */
export function renderSchema(
  schema: AnySchema,
  side: SchemaSide,
  options: RenderOptions,
): JsonSchema {
  const { jsonSchema } = schema["~standard"];
  if (jsonSchema !== undefined) return jsonSchema[side](options);
  // The schemas of zod/mini leave the conversion to zod's core.
  if (!(schema instanceof z.core.$ZodType)) throw new TypeError("it has no JSON Schema");
  return z.core.toJSONSchema(schema, { ...options.libraryOptions, target, io: side });
}

/** Makes one description. */
class Describer {
  readonly #side: SchemaSide;
  readonly #format: NonJsonFormat;
  /** The sets and maps that are being described, which a recursive schema meets again. */
  readonly #open = new Set<object>();

  constructor(side: SchemaSide, format: NonJsonFormat) {
    this.#side = side;
    this.#format = format;
  }

  describe(schema: AnySchema): JsonSchema {
    // A schema may wrap one of another library, so each gets all options, and ignores the others'.
    const libraryOptions = {
      unrepresentable: (it: { zodSchema: z.core.$ZodType }) => this.#ofZod(it.zodSchema) ?? "any",
      errorMode: "ignore",
      overrideSchema: (it: ValibotContext) => this.#ofValibot(it),
      fallback: (it: ArkTypeContext) => this.#ofArkType(it) ?? {},
    };
    return asJson(renderSchema(schema, this.#side, { target, libraryOptions }));
  }

  #ofZod(part: z.core.$ZodType): JsonSchema | undefined {
    const definition = part._zod.def as z.core.$ZodTypes["_zod"]["def"];
    if (partlyDescribed.includes(definition.type)) return undefined;
    const describe = (inner: object): JsonSchema => this.describe(inner as AnySchema);
    switch (definition.type) {
      case "date":
      case "bigint":
        return this.#format({ type: definition.type });
      case "set":
        return this.#collection(part, "set", () => describe(definition.valueType));
      case "map": {
        const { keyType, valueType } = definition;
        return this.#collection(part, "map", () => entry(describe(keyType), describe(valueType)));
      }
      default:
        return this.#ofClass(part._zod.bag.Class);
    }
  }

  /** Valibot's converter does not visit the items of a set or a map, so they count as any value. */
  #ofValibot({ valibotSchema, jsonSchema, errors }: ValibotContext): JsonSchema | undefined {
    const isDescribed = errors === undefined || Object.keys(jsonSchema).length > 0;
    if (isDescribed) return undefined;
    const { type } = valibotSchema;
    if (type === "date" || type === "bigint") return this.#format({ type });
    if (type === "set") return this.#format({ type, items: {} });
    if (type === "map") return this.#format({ type, items: entry({}, {}) });
    return this.#ofClass(valibotSchema.class);
  }

  #ofArkType({ code, base, domain, proto }: ArkTypeContext): JsonSchema | undefined {
    if (!arkTypeValues.includes(code)) return base;
    if (code === "date") return this.#format({ type: "date" });
    return domain === "bigint" ? this.#format({ type: "bigint" }) : this.#ofClass(proto);
  }

  #ofClass(type: unknown): JsonSchema | undefined {
    if (Object(type).prototype === Date.prototype) return this.#format({ type: "date" });
    return this.#format({ type: type === Uint8Array ? "bytes" : "other" });
  }

  /** The items are a document of their own, with their own `$schema` and references. */
  #collection(part: object, type: "set" | "map", items: () => JsonSchema): JsonSchema | undefined {
    if (this.#open.has(part)) return this.#format({ type: "recursion" });
    this.#open.add(part);
    const described = items();
    this.#open.delete(part);
    return this.#format({ type, items: described });
  }
}

function entry(key: JsonSchema, value: JsonSchema): JsonSchema {
  return { type: "object", properties: { 0: key, 1: value } };
}

/** Valibot copies a default into the description as it is, even a date or a bigint. */
function asJson(description: JsonSchema): JsonSchema {
  const text = JSON.stringify(description, (_, it) => typeof it === "bigint" ? String(it) : it);
  return JSON.parse(text);
}
