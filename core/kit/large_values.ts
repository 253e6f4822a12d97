/**
 * Validates large values without collecting all of their problems. All input goes through
 * `parseValue` for that.
 *
 * A schema library reports every problem, at several hundred bytes each. A list of 340,000 empty
 * objects is less than 1 MiB of JSON, but its problems fill a heap. The standard interface cannot
 * stop early, so zod, Valibot and ArkType are each stopped in their own way. Another library gets
 * the whole value.
 *
 * A value is validated once, and only a part that has been found invalid is left unfinished. So the
 * size of a valid value changes nothing about its result.
 */
import type { AnySchema } from "../contracts/services.ts";
import type { SchemaIssue, SchemaResult } from "../kernel/schema.ts";

/** A value with more items and fields than this, at any depth, is large. */
const maxSmallParts = 1000;

/** A text or byte array counts as one part for this much of its length, if it may be converted. */
const lengthPerPart = 16;

/** The validation of a large value with zod or ArkType stops after this many problems. */
export const maxIssues = 100;

/** Stands for the problems that were not looked for. Its path is that of the unfinished value. */
export const uncheckedRest: SchemaIssue = { message: "the rest was not checked" };

/** True for the problem that stands for those that were not looked for. */
export function isUncheckedRest({ message }: SchemaIssue): boolean {
  return message === uncheckedRest.message;
}

/** True if a value could have too many problems to collect. Takes constant time for lists. */
export function isLarge(value: unknown): boolean {
  return hasManyParts(value, () => 0);
}

/** True if a value is large, or has text or bytes that a schema could convert into a large one. */
export function mayGrowLarge(value: unknown): boolean {
  return hasManyParts(value, convertibleParts);
}

function convertibleParts(value: unknown): number {
  if (typeof value === "string") return value.length / lengthPerPart;
  return ArrayBuffer.isView(value) ? value.byteLength / lengthPerPart : 0;
}

function hasManyParts(value: unknown, hiddenParts: (value: unknown) => number): boolean {
  let parts = hiddenParts(value);
  const pending: unknown[] = [value];
  while (pending.length > 0) {
    for (const part of partsOf(pending.pop())) {
      parts += 1 + hiddenParts(part);
      if (parts > maxSmallParts) return true;
      if (typeof part === "object") pending.push(part);
    }
  }
  return parts > maxSmallParts;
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

interface ValibotSchema extends AnySchema {
  "~run"(dataset: { value: unknown }, config: { abortEarly: boolean }): Result | Promise<Result>;
}

const unwrapped = new WeakMap<AnySchema, ValibotSchema | undefined>();

/**
 * Returns the schema that `toStandardJsonSchema` has wrapped. Only the conversion to JSON Schema
 * reveals it: that converts the given definitions, and then looks up the schema among them.
 */
function unwrapValibot(wrapper: AnySchema): ValibotSchema | undefined {
  const standard = wrapper["~standard"];
  let found: ValibotSchema | undefined;
  const get = (schema: ValibotSchema): string => {
    if (schema["~standard"]?.validate === standard.validate) found = schema;
    return "any";
  };
  const libraryOptions = {
    definitions: { any: { kind: "schema", type: "any" } },
    overrideSchema: (context: { referenceMap: object }): void => {
      Object.assign(context.referenceMap, { get });
    },
  };
  try {
    Object(standard).jsonSchema.input({ target: "draft-07", libraryOptions });
  } catch {
    // It is another wrapper, which gets the whole value.
  }
  return found;
}

/** Validates with Valibot, up to the first problem. */
export function validateWithValibot(schema: AnySchema, value: unknown): Result | Promise<Result> {
  const valibot = "~run" in schema
    ? schema as ValibotSchema
    : unwrapped.getOrInsertComputed(schema, unwrapValibot);
  if (valibot === undefined) return schema["~standard"].validate(value);
  const finish = (result: Result): Result =>
    result.issues === undefined ? result : { issues: [...result.issues, uncheckedRest] };
  const result = valibot["~run"]({ value }, { abortEarly: true });
  return result instanceof Promise ? result.then(finish) : finish(result);
}

/** ArkType's record of one validation. */
interface ArkTraversal {
  /** Without those of a union's branches, so each of them makes the value invalid. */
  readonly errors: SchemaIssue[] & { readonly count: number; add(issue: SchemaIssue): void };
  /** Runs the conversions, and returns the result. */
  finalize(): unknown;
}

interface ArkSchema extends AnySchema {
  readonly $: {
    readonly resolvedConfig: object;
    type(definition: "never"): (value: unknown, outer: undefined, onFail: null) => { ctx: object };
  };
  traverseApply(value: unknown, traversal: ArkTraversal): void;
}

/** Creates a traversal. Its class is that of the program's own copy of ArkType. */
function newTraversal({ $: scope }: ArkSchema, value: unknown): ArkTraversal {
  const { ctx } = scope.type("never")(0, undefined, null);
  return Reflect.construct(ctx.constructor, [value, scope.resolvedConfig]);
}

/** Validates with ArkType, whose traversal is ended by an exception. */
export function validateWithArkType(schema: AnySchema, value: unknown): Result | Promise<Result> {
  if (!("traverseApply" in schema)) return schema["~standard"].validate(value);
  const ark = schema as ArkSchema;
  const traversal = newTraversal(ark, value);
  const { errors } = traversal;
  const add = errors.add.bind(errors);
  errors.add = (issue) => {
    if (errors.count > maxIssues) throw new RangeError("too many problems");
    add(issue);
  };
  try {
    ark.traverseApply(value, traversal);
    const converted = traversal.finalize();
    return errors.count === 0 ? { value: converted } : { issues: errors };
  } catch (error) {
    if (errors.count <= maxIssues) throw error;
    return { issues: [...errors, uncheckedRest] };
  }
}
