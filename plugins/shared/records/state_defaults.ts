/**
 * Gives a stored state the defaults of the fields that it lacks, such as those of a newer deploy.
 *
 * The state is not parsed for this. Parsing would slow every call, strip unknown fields, and fail
 * on a value that only a newer schema accepts. Instead the definition of a zod schema is followed,
 * and only along the paths that lead to a default.
 *
 * Some schemas do not show where their defaults go: pipes, unions without a discriminator and
 * the schemas of other libraries. There a copy of the value is parsed, and only the missing fields
 * are taken from the result.
 */
import { isDeepStrictEqual } from "node:util";
import { decode, encode } from "@mycnet/protocols/codec";
import { type AnySchema, describeSchema, isPlain, parseValue } from "../../../core/mod.ts";
import { declaredBy } from "./declared.ts";
import {
  containsDefault,
  defaultOf,
  definitionOf,
  fieldsOf,
  hasDefault,
  isZodSchema,
  optionOf,
  partsOf,
  type ZodSchema,
} from "./zod_structure.ts";

/** Returns true if a value lacked a default. It adds the defaults in place, unless `onlyChecks`. */
type Filler = (value: unknown, onlyChecks: boolean) => boolean;

const fillNothing: Filler = () => false;
const fillers = new WeakMap<object, Filler>();

/** Adds the missing defaults to a decoded state, in place. Returns true if it added any. */
export function fillDefaults(schema: AnySchema, state: unknown): boolean {
  return fillerOf(schema)(state, false);
}

/** Like {@linkcode fillDefaults}, and returns a copy of the top-level fields that got a default. */
export function takeDefaults(
  schema: AnySchema,
  state: unknown,
): Record<string, unknown> | undefined {
  if (!isPlain(state) || !fillerOf(schema)(state, true)) return undefined;
  const before = structuredClone(state);
  if (!fillDefaults(schema, state)) return undefined;
  const filled = Object.entries(state).filter(([name, it]) => !isDeepStrictEqual(it, before[name]));
  return structuredClone(Object.fromEntries(filled));
}

/** False if a schema is known to have no default. */
export function mayHaveDefaults(schema: AnySchema): boolean {
  return fillerOf(schema) !== fillNothing;
}

/** True if a top-level field gets the same defaults whatever other fields the state has. */
export function hasIndependentDefaults(schema: AnySchema): boolean {
  if (!mayHaveDefaults(schema)) return true;
  return isZodSchema(schema) && definitionOf(schema).type === "object";
}

function fillerOf(schema: AnySchema | ZodSchema): Filler {
  let filler = fillers.get(schema);
  if (filler === undefined) {
    filler = isZodSchema(schema) ? zodFiller(schema) : foreignFiller(schema);
    fillers.set(schema, filler);
  }
  return filler;
}

function zodFiller(schema: ZodSchema): Filler {
  if (!containsDefault(schema)) return fillNothing;
  // Built on first use, because a recursive schema contains itself.
  let filler: Filler | undefined;
  return (value, onlyChecks) => {
    filler ??= buildFiller(schema);
    return filler(value, onlyChecks);
  };
}

/** ArkType shows a default only by a field that its output requires, and its input does not. */
function foreignFiller(schema: AnySchema): Filler {
  const input = JSON.stringify(describeSchema(schema, "input"));
  const output = JSON.stringify(describeSchema(schema, "output"));
  const hasNoDefaults = input !== undefined && input === output && !input.includes('"default":');
  return hasNoDefaults ? fillNothing : parsingFiller(schema, () => true);
}

function buildFiller(schema: ZodSchema): Filler {
  const definition = definitionOf(schema);
  const parts = partsOf(schema).map(fillerOf);
  switch (definition.type) {
    case "object": {
      const others = definition.catchall === undefined
        ? fillNothing
        : fillerOf(definition.catchall);
      return combine([fieldsFiller(schema), valuesFiller(others, definition.shape)]);
    }
    case "record":
      return combine([fieldsFiller(schema), valuesFiller(parts[0], {})]);
    case "array":
    case "map":
    case "set":
      return itemsFiller(() => parts[0]);
    case "tuple":
      return itemsFiller((index) =>
        parts[index] ?? (definition.rest ? parts.at(-1)! : fillNothing)
      );
    case "union":
      return "discriminator" in definition
        ? optionFiller(schema, String(definition.discriminator))
        : parsingFiller(schema, combine(parts));
    case "pipe":
      return parts[1] === fillNothing ? parts[0] : parsingFiller(schema, combine(parts));
    default:
      return combine(parts);
  }
}

/** Applies several fillers to the same value. */
function combine(all: readonly Filler[]): Filler {
  const needed = all.filter((it) => it !== fillNothing);
  if (needed.length <= 1) return needed[0] ?? fillNothing;
  return (value, onlyChecks) => {
    let hasLacked = false;
    for (const filler of needed) {
      if (filler(value, onlyChecks)) hasLacked = true;
    }
    return hasLacked;
  };
}

/** Fills the declared fields of an object. */
function fieldsFiller(schema: ZodSchema): Filler {
  const fields = fieldsOf(schema)
    .map(([name, field]) => ({
      name,
      field,
      isDefaulted: hasDefault(field),
      fill: fillerOf(field),
    }))
    .filter((it) => it.isDefaulted || it.fill !== fillNothing);
  return (value, onlyChecks) => {
    if (!isPlain(value)) return false;
    let hasLacked = false;
    for (const { name, field, isDefaulted, fill } of fields) {
      const stored = value[name];
      if (stored !== undefined) {
        if (fill(stored, onlyChecks)) hasLacked = true;
      } else if (isDefaulted) {
        if (!onlyChecks) value[name] = copyOf(defaultOf(field));
        hasLacked = true;
      }
    }
    return hasLacked;
  };
}

/** Fills the values of an object, except those of the keys of `declared`. */
function valuesFiller(fill: Filler, declared: object): Filler {
  if (fill === fillNothing) return fillNothing;
  return (value, onlyChecks) => {
    if (!isPlain(value)) return false;
    let hasLacked = false;
    for (const name of Object.keys(value)) {
      if (!Object.hasOwn(declared, name) && fill(value[name], onlyChecks)) hasLacked = true;
    }
    return hasLacked;
  };
}

/** Fills the items of an array or a set, or the values of a map. */
function itemsFiller(fillerAt: (index: number) => Filler): Filler {
  return (value, onlyChecks) => {
    const items = itemsOf(value);
    let hasLacked = false;
    for (let index = 0; index < items.length; index++) {
      if (fillerAt(index)(items[index], onlyChecks)) hasLacked = true;
    }
    return hasLacked;
  };
}

/** Fills a value by the option of a discriminated union that it belongs to. */
function optionFiller(union: ZodSchema, discriminator: string): Filler {
  const byTag = new Map<unknown, Filler>();
  return (value, onlyChecks) => {
    if (!isPlain(value)) return false;
    const tag = value[discriminator];
    let fill = byTag.get(tag);
    if (fill === undefined) {
      const option = optionOf(union, tag);
      if (option === undefined) return false;
      fill = fillerOf(option);
      byTag.set(tag, fill);
    }
    return fill(value, onlyChecks);
  };
}

/** Takes the missing fields from a parsed copy, if `check` finds that some may be missing. */
function parsingFiller(schema: AnySchema | ZodSchema, check: Filler): Filler {
  let isAsynchronous = false;
  return (value, onlyChecks) => {
    if (isAsynchronous || !check(value, true)) return false;
    if (onlyChecks) return true;
    let result = parseValue(schema, copyOf(value));
    if (!(result instanceof Promise) && result.issues !== undefined) {
      // A strict schema refuses the fields of another version.
      result = parseValue(schema, copyOf(declaredBy(schema, "input").pick(value)));
    }
    if (result instanceof Promise) {
      isAsynchronous = true;
      return false;
    }
    return result.issues === undefined && addMissingFields(value, result.value);
  };
}

/** Adds the fields that only the parsed form of a value has. Returns true if there were any. */
export function addMissingFields(value: unknown, parsed: unknown): boolean {
  let hasAdded = false;
  if (isPlain(value) && isPlain(parsed)) {
    for (const name of Object.keys(parsed)) {
      if (value[name] !== undefined) {
        if (addMissingFields(value[name], parsed[name])) hasAdded = true;
      } else if (parsed[name] !== undefined) {
        value[name] = copyOf(parsed[name]);
        hasAdded = true;
      }
    }
    return hasAdded;
  }
  const items = itemsOf(value);
  const outputs = itemsOf(parsed);
  // If the schema has filtered or sorted the items, their positions do not correspond.
  const correspond = items.length === outputs.length &&
    items.every((item, index) => isKeptIn(item, outputs[index]));
  if (!correspond) return false;
  for (const [index, item] of items.entries()) {
    if (addMissingFields(item, outputs[index])) hasAdded = true;
  }
  return hasAdded;
}

/** True if a parsed item has the stored one's simple fields unchanged, besides unknown ones. */
function isKeptIn(item: unknown, parsed: unknown): boolean {
  if (!isPlain(item) || !isPlain(parsed)) return true;
  return Object.entries(item).every(([name, value]) =>
    typeof value === "object" || !Object.hasOwn(parsed, name) || Object.is(value, parsed[name])
  );
}

/** Returns the values of an array, set or map, and otherwise none. */
export function itemsOf(value: unknown): readonly unknown[] {
  if (Array.isArray(value)) return value;
  return value instanceof Set || value instanceof Map ? [...value.values()] : [];
}

/** A deep copy. zod copies only the top level of a default, which sessions would then share. */
function copyOf(value: unknown): unknown {
  return decode(encode(value, "state"));
}
