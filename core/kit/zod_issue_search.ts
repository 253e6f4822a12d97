/**
 * Looks for the problems of a large value part by part, so that the search can stop.
 *
 * zod's own `abortEarly` does not stop in a record, nor at a failed check such as `min`. The search
 * follows a schema's definition down to parts that are small enough to validate whole. It passes
 * over what it cannot follow, so it may miss problems, but each one that it finds is real.
 */
import type { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";
import type { SchemaIssue, SchemaResult } from "../kernel/schema.ts";
import { isLarge, isUncheckedRest, maxIssues, uncheckedRest } from "./large_values.ts";

type ZodSchema = z.core.$ZodType;
type Validate = (
  schema: AnySchema,
  value: unknown,
) => SchemaResult<unknown> | Promise<SchemaResult<unknown>>;

/** An item or field of a value, with the schema that it must match. */
interface Part {
  readonly key: PropertyKey;
  readonly schema: ZodSchema;
  readonly value: unknown;
}

/** Returns the first problems of a value that has too many for zod to collect, or else undefined. */
export function excessIssues(
  schema: ZodSchema,
  value: unknown,
  validate: Validate,
): SchemaIssue[] | undefined {
  const issues = new IssueSearch(validate).inParts(schema, value);
  return issues.some(isUncheckedRest) ? issues : undefined;
}

class IssueSearch {
  readonly #validate: Validate;
  /** Schemas that have returned a promise. The search is synchronous, and only enters them. */
  readonly #asynchronous = new Set<ZodSchema>();

  constructor(validate: Validate) {
    this.#validate = validate;
  }

  /** Returns problems of a value's items and fields. */
  inParts(schema: ZodSchema, value: unknown): SchemaIssue[] {
    const { def } = (schema as z.core.$ZodTypes)._zod;
    switch (def.type) {
      case "optional":
      case "nullable":
      case "default":
      case "prefault":
      case "nonoptional":
      case "readonly":
        return this.inParts(def.innerType, value);
      case "lazy":
        return this.inParts((schema as z.core.$ZodLazy)._zod.innerType, value);
      case "pipe":
        return this.#inPipe(def, value);
      case "intersection":
        return [def.left, def.right].flatMap((side) => this.inParts(side, value));
      case "union":
        return this.#inUnion(optionsFor(def, value), value);
      case "object":
        return this.#inObject(def, value);
      default:
        return this.#untilExcess(itemsOf(def, value));
    }
  }

  /** Follows a preprocessor's result. A conversion that comes later needs a valid input first. */
  #inPipe(def: z.core.$ZodPipeDef, value: unknown): SchemaIssue[] {
    if (def.in._zod.def.type !== "transform") return this.inParts(def.in, value);
    const result = this.#validateNow(def.in, value);
    if (result === undefined || result.issues !== undefined) return [];
    return this.inParts(def.out, result.value);
  }

  /** A value is wrong if it matches no option. One with excess problems is of the right shape. */
  #inUnion(options: readonly ZodSchema[], value: unknown): SchemaIssue[] {
    let chosen: SchemaIssue[] = [];
    for (const option of options) {
      const issues = this.#inValue(option, value);
      if (issues.length === 0) return [];
      if (!chosen.some(isUncheckedRest)) chosen = issues;
    }
    return chosen;
  }

  #inObject({ shape, catchall }: z.core.$ZodObjectDef, value: unknown): SchemaIssue[] {
    if (!isRecord(value)) return [];
    const declared = Object.entries(shape)
      .filter(([key, schema]) => key in value || schema._zod.optin === undefined)
      .flatMap(([key, schema]) => this.#inPart({ key, schema, value: value[key] }));
    // zod reports the unknown fields of a strict object as one problem.
    if (catchall === undefined || catchall._zod.def.type === "never") return declared;
    const others = Object.keys(value).values()
      .filter((key) => !Object.hasOwn(shape, key))
      .map((key) => ({ key, schema: catchall, value: value[key] }));
    return [...declared, ...this.#untilExcess(others)];
  }

  #untilExcess(parts: Iterable<Part>): SchemaIssue[] {
    const issues: SchemaIssue[] = [];
    for (const part of parts) {
      issues.push(...this.#inPart(part).slice(0, maxIssues + 1));
      if (issues.length > maxIssues) return [...issues, uncheckedRest];
    }
    return issues;
  }

  #inPart({ key, schema, value }: Part): SchemaIssue[] {
    return this.#inValue(schema, value)
      .map(({ path = [], message }) => ({ path: [key, ...path], message }));
  }

  #inValue(schema: ZodSchema, value: unknown): SchemaIssue[] {
    const isEntered = isLarge(value) && mayContain(schema, value);
    const result = isEntered ? undefined : this.#validateNow(schema, value);
    if (result === undefined) return this.inParts(schema, value);
    return [...result.issues ?? []];
  }

  #validateNow(schema: ZodSchema, value: unknown): SchemaResult<unknown> | undefined {
    if (this.#asynchronous.has(schema)) return undefined;
    const result = this.#validate(schema, value);
    if (!(result instanceof Promise)) return result;
    this.#asynchronous.add(schema);
    return undefined;
  }
}

/** Returns the options of a union that zod would try for a value. */
function optionsFor(def: z.core.$ZodUnionDef, value: unknown): readonly ZodSchema[] {
  const { discriminator } = def as Partial<z.core.$ZodDiscriminatedUnionDef>;
  if (discriminator === undefined) return def.options;
  const tag = Object(value)[discriminator];
  return def.options.filter((it) => it._zod.propValues?.[discriminator]?.has(tag));
}

const scalarTypes = ["string", "number", "boolean", "bigint", "date", "null", "enum", "literal"];

/** False if a schema rejects a large value by its type alone. */
function mayContain(schema: ZodSchema, value: unknown): boolean {
  const { type } = schema._zod.def;
  if (type === "array" || type === "tuple") return Array.isArray(value);
  if (type === "object" || type === "record") return isRecord(value);
  return !scalarTypes.includes(type);
}

function* itemsOf(def: z.core.$ZodTypes["_zod"]["def"], value: unknown): Iterable<Part> {
  if (def.type === "array" && Array.isArray(value)) {
    for (const [key, item] of value.entries()) yield { key, schema: def.element, value: item };
  } else if (def.type === "tuple" && Array.isArray(value)) {
    for (const [key, item] of value.entries()) {
      const schema = def.items[key] ?? def.rest;
      if (!schema) return;
      yield { key, schema, value: item };
    }
  } else if (def.type === "set" && value instanceof Set) {
    yield* value.values().map((item, key) => ({ key, schema: def.valueType, value: item }));
  } else if (def.type === "map" && value instanceof Map) {
    for (const [name, item] of value) {
      const key = typeof name === "object" ? "" : name;
      yield { key, schema: def.keyType, value: name };
      yield { key, schema: def.valueType, value: item };
    }
  } else if (def.type === "record" && def.mode !== "loose" && isRecord(value)) {
    for (const key of Object.keys(value)) {
      // zod reports the keys that an enumeration lacks as one problem.
      if (def.keyType._zod.values?.has(key) === false) continue;
      // zod also tries such a key as a number.
      const isNumeric = Number.isFinite(Number(key));
      if (!isNumeric) yield { key, schema: def.keyType, value: key };
      yield { key, schema: def.valueType, value: value[key] };
    }
  }
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
