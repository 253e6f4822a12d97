/**
 * Copies a zod schema so that a list, object, record, map or set stops after its first problems.
 *
 * zod's own `abortEarly` does not stop in a record, nor at a failed check such as `min`. The copy
 * runs in place of the schema, so no conversion runs twice. It differs in one way: it skips the
 * remaining parts of a value that has too many problems already, and so is invalid in any case.
 *
 * Each part that can be compiled is, so one refinement does not slow down the rest of its schema.
 */
import { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";
import type { SchemaResult } from "../kernel/schema.ts";
import { INVALID, type Shortcut, shortcutOf } from "./compiled_zod.ts";
import { maxIssues, uncheckedRest } from "./large_values.ts";

type ZodSchema = z.core.$ZodType;
type Run = ZodSchema["_zod"]["run"];
type Result = SchemaResult<unknown>;

/** The fields of a definition that hold a schema, or a list of schemas. */
const partFields = [
  "element",
  "items",
  "rest",
  "catchall",
  "keyType",
  "valueType",
  "options",
  "left",
  "right",
  "in",
  "out",
  "innerType",
];
const containerTypes = new Set(["array", "tuple", "object", "record", "map", "set"]);

/** The validation of one value by one schema, which its parts consult before they run. */
class Frame {
  readonly #issues: z.core.$ZodRawIssue[];
  /** True in a side of an intersection, which forgives a key that its other side accepts. */
  readonly #forgivesKeys: boolean;
  readonly #type: string;
  #seen = 0;
  #problems = 0;

  constructor(schema: ZodSchema, payload: z.core.ParsePayload, parent: Frame | undefined) {
    this.#type = schema._zod.def.type;
    this.#issues = payload.issues;
    this.#forgivesKeys = parent !== undefined && parent.#forgivesKeysOfParts();
  }

  #forgivesKeysOfParts(): boolean {
    return this.#type === "intersection" || (this.#forgivesKeys && !containerTypes.has(this.#type));
  }

  /** True once the value has too many problems. The first such call reports the unchecked rest. */
  stops(): boolean {
    if (this.#problems > maxIssues) return true;
    for (; this.#seen < this.#issues.length; this.#seen++) {
      const issue = this.#issues[this.#seen];
      const isOfKey = issue.code === "invalid_key" && issue.path?.length === 1;
      if (!(isOfKey && this.#forgivesKeys)) this.#problems += countProblems(issue);
    }
    if (this.#problems <= maxIssues) return false;
    this.#issues.push(restIssue());
    return true;
  }
}

/** Counts an issue with those inside it, such as the issues of a union's options. */
function countProblems(issue: object): number {
  const { errors = [], issues = [] } = issue as { errors?: object[][]; issues?: object[] };
  return [...errors.flat(), ...issues].reduce((sum: number, it) => sum + countProblems(it), 1);
}

/** The innermost validation on the call stack. zod starts all parts of a value synchronously. */
let current: Frame | undefined;
/** The contexts of the validations that have skipped something. */
const stopped = new WeakSet<object>();
const parts = new WeakMap<ZodSchema, ZodSchema>();
const roots = new WeakMap<ZodSchema, AnySchema>();

function runIn(
  frame: Frame | undefined,
  schema: ZodSchema,
  ...args: Parameters<Run>
): ReturnType<Run> {
  const outer = current;
  current = frame;
  try {
    return schema._zod.run(...args);
  } finally {
    current = outer;
  }
}

/** Returns a stand-in that has a schema's properties, but runs differently. */
function standIn(schema: ZodSchema, run: Run): ZodSchema {
  return { _zod: Object.create(schema._zod, { run: { value: run } }) } as ZodSchema;
}

/** Returns a schema that is skipped if the value around it has too many problems. */
function boundedPart(schema: ZodSchema): ZodSchema {
  // The copy is made at its first use, since a schema may contain itself.
  let copy: ZodSchema | undefined;
  let shortcut: Shortcut | undefined;
  return parts.getOrInsertComputed(schema, () =>
    standIn(schema, (payload, context) => {
      if (current?.stops()) {
        stopped.add(context);
        return payload;
      }
      shortcut ??= shortcutOf(schema);
      const parsed = shortcut(payload.value);
      if (parsed !== INVALID) {
        payload.value = parsed;
        return payload;
      }
      copy ??= withBoundedParts(schema);
      return runIn(new Frame(schema, payload, current), copy, payload, context);
    }));
}

function withBoundedParts(schema: ZodSchema): ZodSchema {
  const { def } = (schema as z.core.$ZodTypes)._zod;
  const changes: Record<string, unknown> = {};
  for (const field of partFields) {
    const part: unknown = Reflect.get(def, field);
    if (part instanceof z.core.$ZodType) changes[field] = boundedPart(part);
    else if (Array.isArray(part)) changes[field] = part.map(boundedPart);
  }
  if (def.type === "object") {
    const fields = Reflect.ownKeys(def.shape) as string[];
    changes.shape = Object.fromEntries(fields.map((key) => [key, boundedPart(def.shape[key])]));
  } else if (def.type === "lazy") {
    changes.getter = () => boundedPart((schema as z.core.$ZodLazy)._zod.innerType);
    changes._cachedInner = undefined;
  }
  if (Object.keys(changes).length === 0) return schema;
  return z.core.clone(schema, z.core.util.mergeDefs(def, changes), { parent: true });
}

function boundedRoot(schema: ZodSchema): AnySchema {
  const root = standIn(schema, (payload, context) => {
    // A union hides the issues of its options, so the whole value says too that it is unfinished.
    const finish = (result: z.core.ParsePayload): z.core.ParsePayload => {
      if (result.issues.length > 0 && stopped.has(context)) result.issues.push(restIssue());
      return result;
    };
    const result = runIn(undefined, boundedPart(schema), payload, context);
    return result instanceof Promise ? result.then(finish) : finish(result);
  });
  return z.lazy(() => root);
}

/** Stands for the skipped parts. It keeps refinements from running, since they would see those. */
function restIssue(): z.core.$ZodRawIssue {
  return { code: "custom", message: uncheckedRest.message, input: undefined, continue: false };
}

/** Validates with zod. */
export function validateWithZod(schema: ZodSchema, value: unknown): Result | Promise<Result> {
  return roots.getOrInsertComputed(schema, boundedRoot)["~standard"].validate(value);
}
