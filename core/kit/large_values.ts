/**
 * Validates large values without collecting all of their problems.
 *
 * A schema library reports every problem, at several hundred bytes each. A list of 340,000 empty
 * objects is less than 1 MiB of JSON, but its problems fill a heap. The standard interface cannot
 * stop early, so zod, Valibot and ArkType are each stopped in their own way. Another library gets
 * the whole value.
 */
import type { AnySchema } from "../contracts/services.ts";
import type { SchemaIssue, SchemaResult } from "../kernel/schema.ts";

/** A value with more items and fields than this, at any depth, is large. */
const maxSmallParts = 1000;

/** The validation of a large list, record, map or set stops after this many problems. */
export const maxIssues = 100;

/** Stands for the problems that were not looked for. Its path is that of the unfinished value. */
export const uncheckedRest: SchemaIssue = { message: "the rest was not checked" };

/** True for the problem that stands for those that were not looked for. */
export function isUncheckedRest({ message }: SchemaIssue): boolean {
  return message === uncheckedRest.message;
}

/** True if a value could have too many problems to collect. Takes constant time for lists. */
export function isLarge(value: unknown): boolean {
  if (typeof value !== "object") return false;
  const pending: unknown[] = [value];
  let parts = 0;
  while (pending.length > 0) {
    for (const part of partsOf(pending.pop())) {
      parts++;
      if (parts > maxSmallParts) return true;
      if (typeof part === "object") pending.push(part);
    }
  }
  return false;
}

function partsOf(value: unknown): Iterable<unknown> {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return [];
  if (Array.isArray(value) || value instanceof Set || value instanceof Map) return value;
  // It calls no getter, since stores use those to learn which fields a schema reads.
  return Object.keys(value).values().map((key) =>
    Object.getOwnPropertyDescriptor(value, key)?.value
  );
}

type Result = SchemaResult<unknown>;

interface ValibotSchema {
  "~run"(dataset: { value: unknown }, config: { abortEarly: boolean }): Result | Promise<Result>;
}

/** Validates with Valibot, which reads the option `abortEarly` whenever it has found a problem. */
export function validateWithValibot(schema: AnySchema, value: unknown): Result | Promise<Result> {
  if (!("~run" in schema)) return schema["~standard"].validate(value);
  let reads = 0;
  const config = {
    get abortEarly(): boolean {
      reads++;
      return reads > maxIssues;
    },
  };
  const finish = (result: Result): Result => {
    if (result.issues === undefined || reads <= maxIssues) return result;
    return { issues: [...result.issues, uncheckedRest] };
  };
  const result = (schema as ValibotSchema)["~run"]({ value }, config);
  return result instanceof Promise ? result.then(finish) : finish(result);
}

interface ArkSchema extends AnySchema {
  /** The schema without its conversions. */
  readonly in: ArkSchema;
  allows(value: unknown): boolean;
  or(definition: unknown): ArkSchema;
}

interface ArkIssue extends SchemaIssue {
  readonly expected?: string;
  /** Of a union: the first problem of each branch. */
  readonly errors?: readonly ArkIssue[];
}

const nothing = "no value at all";

/** It states what it has found, or ArkType would print the whole value. */
function rejectAll(_value: unknown, traversal: { reject(problem: object): false }): false {
  return traversal.reject({ expected: nothing, actual: "" });
}

const unions = new WeakMap<ArkSchema, ArkSchema>();

/**
 * Validates with ArkType. That stops at the first problem only in a branch of a union, so an invalid
 * value is explained by the union of the schema and one that accepts nothing.
 */
export function validateWithArkType(schema: AnySchema, value: unknown): Result | Promise<Result> {
  const ark = schema as ArkSchema;
  if (!("allows" in schema) || ark.allows(value)) return schema["~standard"].validate(value);
  const union = unions.getOrInsertComputed(ark, () => ark.in.or(["unknown", ":", rejectAll]));
  const { issues = [] } = union["~standard"].validate(value) as { issues?: readonly ArkIssue[] };
  const ofSchema = [...issues].flatMap((it) => it.errors ?? [it])
    .filter((it) => it.expected !== nothing);
  return { issues: [...ofSchema, uncheckedRest] };
}
