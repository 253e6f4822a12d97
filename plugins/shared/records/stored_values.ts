/**
 * Parses a state that was made from a stored one, without transforming a stored value again.
 *
 * A stored state is the output of its schema. Parsing it again would hash a hash, or refuse the date
 * that was made from a string. So each transform of a zod schema gets a guard. A first pass over the
 * stored state tells each guard its stored values, and the guard then lets those pass as they are.
 * It goes by value, so that an item of a list may move. A `.catch` gets a guard too: see catch_guard.ts.
 */
import { z } from "zod";
import { type AnySchema, isPlain, parseValue, type SchemaResult } from "../../../core/mod.ts";
import { andThen, type Eventual, runSteps, settled, type Steps } from "./eventual.ts";
import { CatchGuard, caughtMessage } from "./catch_guard.ts";
import type { ValuePath } from "./caught_values.ts";
import { type Basis, collect, type Pass, type Payload, run } from "./guard_pass.ts";
import { refused, repairOutput, type Rerun } from "./transformed_objects.ts";
import {
  definitionOf,
  isZodSchema,
  keySchemaOf,
  partsOf,
  withParts,
  type ZodSchema,
} from "./zod_structure.ts";

type Check = z.core.$ZodCheck<never>;

const maxSearchedSchemas = 2000;
const unsafeMessage = "the schema's transform would convert a stored value again; " +
  "transform this field by itself, or replace the whole record";
const oneWayMessage = "the schema's transform does not accept its own output; " +
  "give it a whole new input, or transform each field by itself";
const transforming = new WeakMap<object, boolean>();
const catching = new WeakMap<ZodSchema, boolean>();
const guardedSchemas = new WeakMap<ZodSchema, ZodSchema>();
/** The source texts of zod's own string conversions, which may run twice. */
let harmlessOverwrites: ReadonlySet<string> | undefined;

/** False if parsing a stored value again changes nothing. Another library may hide a transform. */
export function mayTransform(schema: AnySchema | ZodSchema): boolean {
  return transforming.getOrInsertComputed(
    schema,
    () => !isZodSchema(schema) || contains(schema, (it) => isTransform(it) || isCatch(it)),
  );
}

/** True for a schema that is known to have a transform or a catch. */
export function hasTransforms(schema: AnySchema): boolean {
  return isZodSchema(schema) && mayTransform(schema);
}

/** True if a transform may decide which fields an object has. */
export function transformsObjects(schema: AnySchema): boolean {
  if (!isZodSchema(schema)) return true;
  return contains(schema, (it) => takesObjects(it) && storedFormOf(it) === undefined);
}

/** Parses a value. Its parts that the stored state has too skip their transforms. */
export function parseEdited(
  schema: AnySchema,
  value: unknown,
  basis: Basis,
): Eventual<SchemaResult<unknown>> {
  if (!mayTransform(schema)) return parseValue(schema, value);
  const { stored, inputFields = [] } = basis;
  const unchanged = isPlain(stored) && inputFields.length > 0
    ? Object.fromEntries(Object.entries(stored).filter(([it]) => !inputFields.includes(it)))
    : stored;
  if (!isZodSchema(schema)) {
    if (stored === undefined) return parseValue(schema, value);
    return runSteps(parseForeign(schema, value, stored, unchanged));
  }
  const pass = { basis, unchanged, storedValues: new Map() };
  const collected = runGuarded(schema, unchanged, { ...pass, mode: "collect" });
  return andThen(collected, () => runGuarded(schema, value, { ...pass, mode: "edit" }));
}

/** Validates a stored state. What a transform has given counts as valid. */
export function parseStored(schema: AnySchema, stored: unknown): Eventual<SchemaResult<unknown>> {
  if (!mayTransform(schema) || !isZodSchema(schema)) return parseValue(schema, stored);
  return runGuarded(schema, stored, { mode: "check" });
}

/** Parses a stored state to learn which fields the schema gives. The values are of no use. */
export function probeStored(schema: AnySchema, stored: unknown): Eventual<SchemaResult<unknown>> {
  if (!mayTransform(schema) || !isZodSchema(schema)) return parseValue(schema, stored);
  return runGuarded(schema, stored, { mode: "probe" });
}

/** Returns the places at which a `.catch` replaces a value of an input, outside of any transform. */
export function caughtPaths(schema: AnySchema, input: unknown): Eventual<ValuePath[]> {
  if (!isZodSchema(schema)) return [];
  if (!catching.getOrInsertComputed(schema, () => contains(schema, isCatch))) return [];
  return andThen(
    runGuarded(schema, input, { mode: "findCaught" }),
    ({ issues = [] }) =>
      issues.filter((it) => it.message === caughtMessage).map((it) => (it.path ?? []) as ValuePath),
  );
}

function* parseForeign(
  schema: AnySchema,
  input: unknown,
  stored: unknown,
  unchanged: unknown,
): Steps<SchemaResult<unknown>> {
  const parsed = yield* settled(parseValue(schema, input));
  if (parsed.issues !== undefined) return parsed;
  const run = (value: unknown): Eventual<unknown> =>
    andThen(parseValue(schema, value), (it) => it.issues === undefined ? it.value : refused);
  const runs = { repeat: () => run(input), runOnStored: run, runUnchecked: run };
  const repaired = yield* repairOutput({ input, output: parsed.value, stored, unchanged, ...runs });
  if ("value" in repaired) return repaired;
  return { issues: [{ message: unsafeMessage, path: repaired.unsafePath }] };
}

function runGuarded(root: ZodSchema, value: unknown, pass: Pass): Eventual<SchemaResult<unknown>> {
  const guarded = guardedSchemas.getOrInsertComputed(root, () => guard(root, new Map()));
  const resultOf = ({ value, issues }: Payload): SchemaResult<unknown> =>
    issues.length === 0
      ? { value }
      : { issues: issues.map((it) => z.core.util.finalizeIssue(it, pass, z.config())) };
  const run = (async: boolean) => guarded._zod.run({ value, issues: [] }, { ...pass, async });
  // As zod does, it tries a synchronous run first.
  const validate = (): Eventual<SchemaResult<unknown>> => {
    try {
      const result = run(false);
      if (!(result instanceof Promise)) return resultOf(result);
      result.catch(() => {});
    } catch {
      // The asynchronous run reports the error.
    }
    return Promise.try(run, true).then(resultOf);
  };
  return parseValue({ "~standard": { version: 1, vendor: "mycnet", validate } }, value);
}

/**
 * Returns a copy of a schema with guards. A part that is used in two places gets two.
 * @param parents the copies of the enclosing schemas, to which a recursive one refers.
 */
function guard(schema: ZodSchema, parents: ReadonlyMap<ZodSchema, () => ZodSchema>): ZodSchema {
  if (!mayTransform(schema)) return schema;
  if (parents.has(schema)) return parents.get(schema)!();
  const chain = new Map(parents).set(schema, () => guarded);
  // The guard of a pipe also stands for the function in it.
  const isOwnFunction = (part: ZodSchema): boolean =>
    definitionOf(schema).type === "pipe" && definitionOf(part).type === "transform";
  const inner = withParts(schema, (part, isKey) => {
    if (isOwnFunction(part) || !mayTransform(part)) return part;
    return isKey ? guardOfKeys(guard(part, chain)) : guard(part, chain);
  });
  const feedsTransform = parents.keys().some((it) => definitionOf(it).type === "pipe");
  const caught = isCatch(schema)
    ? new CatchGuard(inner, { feedsTransform, wrapsTransform: contains(schema, isTransform) })
      .schema
    : inner;
  const guarded = isTransform(schema) ? new Guard(caught).schema : caught;
  return guarded;
}

/** A record skips the value of a key that has an issue, so the first pass must report none. */
function guardOfKeys(guarded: ZodSchema): ZodSchema {
  const keys = z.core.clone(guarded, guarded._zod.def);
  keys._zod.run = (payload, pass) => {
    const { value } = payload;
    const result = guarded._zod.run(payload, pass);
    if ((pass as Pass).mode !== "collect") return result;
    return andThen(result, () => ({ value, issues: [] }));
  };
  return keys;
}

/** Stands in for one transform. */
class Guard {
  readonly schema: ZodSchema;
  readonly #transform: ZodSchema;
  /** Describes the transform's output, if the schema does. */
  readonly #storedForm: ZodSchema | undefined;
  /** The schema of its input, if that has objects. */
  readonly #input: ZodSchema | undefined;

  constructor(transform: ZodSchema) {
    const definition = definitionOf(transform);
    this.#transform = transform;
    this.#storedForm = storedFormOf(transform);
    this.#input = definition.type === "pipe" && takesObjects(transform) ? definition.in : undefined;
    this.schema = z.core.clone(transform, transform._zod.def);
    this.schema._zod.run = (payload, pass) => runSteps(this.#run(payload, pass as Pass));
  }

  *#run(payload: Payload, pass: Pass): Steps<Payload> {
    const { value } = payload;
    if (pass.mode === "collect") return yield* this.#collect(payload, pass);
    // The issue keeps the rules around it from running on a value that is not transformed.
    if (pass.mode === "findCaught") return { value, issues: [{ code: "custom", input: value }] };
    const stored = pass.storedValues?.get(this);
    const isProbed = pass.mode === "probe" && this.#input !== undefined && !this.#storedForm;
    // A record from which an update only removes fields equals what is left of the stored one.
    const hasInput = pass.unchanged !== pass.basis?.stored &&
      stored?.objects.includes(pass.unchanged);
    // A transform that allows a missing input supplies its value. Any other has given undefined.
    const isMissing = value === undefined && this.#transform._zod.optin !== undefined;
    const isStored = !isMissing &&
      (pass.mode !== "edit" || (!hasInput && stored?.has(value)));
    if (isStored && !isProbed && (yield* this.#isOutput(value, pass))) {
      if (this.#storedForm === undefined) return payload;
      const checked = yield* run(this.#storedForm, value, { ...pass, mode: "check" });
      if (checked.issues.length === 0) return checked;
    }
    const result = yield* settled(this.#transform._zod.run(payload, pass));
    const before = pass.mode === "edit" ? stored?.closestTo(value) : undefined;
    if (before === undefined || isStored) return result;
    const rerun = this.#rerunOf(value, result.value, before, pass);
    if (result.issues.length > 0) {
      const isOneWay = (yield* settled(rerun.runOnStored(rerun.stored))) === refused;
      if (isOneWay) result.issues.push({ code: "custom", message: oneWayMessage, input: value });
      return result;
    }
    const repaired = yield* repairOutput(rerun);
    if ("value" in repaired) return { ...result, value: repaired.value };
    const path = [...repaired.unsafePath];
    return { value, issues: [{ code: "custom", message: unsafeMessage, input: value, path }] };
  }

  *#collect({ value }: Payload, pass: Pass): Steps<Payload> {
    for (const part of [this.#input, this.#storedForm]) {
      if (part !== undefined && mayTransform(part)) yield* run(part, value, pass);
    }
    return collect(this, value, pass);
  }

  /** A migrated value is no output if the transform turns it into another kind of value. */
  *#isOutput(value: unknown, pass: Pass): Steps<boolean> {
    if (!pass.basis?.isMigrated || pass.mode !== "edit") return true;
    const result = yield* run(this.#transform, value, { ...pass, mode: "check" });
    return result.issues.length > 0 || kindOf(result.value) === kindOf(value);
  }

  #rerunOf(input: unknown, output: unknown, unchanged: unknown, pass: Pass): Rerun {
    const definition = definitionOf(this.#transform);
    const unchecked = definition.type === "pipe"
      ? z.core.clone(this.#transform, { ...definition, in: z.any() } as never)
      : this.#transform;
    const check: Pass = { ...pass, mode: "check" };
    return {
      input,
      output,
      unchanged,
      stored: unchanged === pass.unchanged ? pass.basis!.stored : unchanged,
      repeat: () => outputOf(this.#transform, input, pass),
      runOnStored: (value) => outputOf(this.#transform, value, check),
      runUnchecked: (value) => outputOf(unchecked, value, check),
    };
  }
}

function outputOf(schema: ZodSchema, value: unknown, pass: Pass): Eventual<unknown> {
  const outputIn = (it: Payload): unknown => it.issues.length === 0 ? it.value : refused;
  try {
    const result = schema._zod.run({ value, issues: [] }, pass);
    return result instanceof Promise ? result.then(outputIn, () => refused) : outputIn(result);
  } catch (error) {
    if (error instanceof z.core.$ZodAsyncError) throw error;
    return refused;
  }
}

function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value);
}

function isTransform(schema: ZodSchema): boolean {
  const { type, checks = [] } = definitionOf(schema);
  return type === "pipe" || type === "transform" || type === "success" || checks.some(isOverwrite);
}

function isCatch(schema: ZodSchema): boolean {
  return definitionOf(schema).type === "catch";
}

function isOverwrite({ _zod: { def } }: Check): boolean {
  const sourceOf = (definition: object): string => String(Reflect.get(definition, "tx"));
  if (def.check !== "overwrite") return false;
  harmlessOverwrites ??= new Set(
    [z.trim(), z.toLowerCase(), z.toUpperCase(), z.normalize()].map((it) => sourceOf(it._zod.def)),
  );
  return !harmlessOverwrites.has(sourceOf(def));
}

/** Returns the schema that describes a transform's output, if there is one. */
function storedFormOf(schema: ZodSchema): ZodSchema | undefined {
  const definition = definitionOf(schema);
  if (definition.type === "transform") return undefined;
  if (definition.type === "success") return z.boolean();
  if (definition.type === "pipe") {
    return definitionOf(definition.out).type === "transform" ? undefined : definition.out;
  }
  const { checks = [] } = definition;
  const later = checks.slice(checks.findLastIndex(isOverwrite) + 1);
  return z.core.clone(schema, z.core.util.mergeDefs(definition, { checks: later }));
}

function takesObjects(schema: ZodSchema): boolean {
  const definition = definitionOf(schema);
  return definition.type === "pipe" &&
    contains(definition.in, (it) => definitionOf(it).type === "object");
}

function contains(root: ZodSchema, test: (schema: ZodSchema) => boolean): boolean {
  const schemas = new Set([root]);
  for (const schema of schemas) {
    if (test(schema)) return true;
    if (schemas.size > maxSearchedSchemas) break;
    for (const part of partsOf(schema)) schemas.add(part);
    const keys = keySchemaOf(schema);
    if (keys !== undefined) schemas.add(keys);
  }
  return false;
}
