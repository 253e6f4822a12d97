/**
 * The rule for the schema of a session's state or a table's record: it validates, fills in defaults,
 * and accepts its own output unchanged.
 *
 * A stored state is parsed again at each change. A conversion would then run on its own result, and
 * multiply cents by 100 or hash a hash.
 */
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import type { AnySchema } from "../contracts/services.ts";
import { MycnetError } from "../kernel/errors.ts";
import { renderSchema, requireDescription } from "./describe_schema.ts";

type ZodSchema = z.core.$ZodType;
type Definition = z.core.$ZodTypes["_zod"]["def"];

/** These end the walk of a recursive schema that creates new parts for ever. */
const maxParts = 20_000;
const maxPathLength = 1000;
/** The settings in which zod's definitions hold their parts, besides an object's shape. */
const partNames: readonly string[] = [
  "catchall",
  "items",
  "rest",
  "element",
  "keyType",
  "valueType",
  "options",
  "left",
  "right",
  "in",
  "out",
  "innerType",
];
const openTypes = ["any", "unknown", "custom"] as const;
const conversionRemedy = "Declare the field as it is stored, and convert the value in the caller " +
  "or in a method's input.";
const catchRemedy = "Use a default for a missing value, and a string for an enum that may grow.";
const describeRemedy = "Use zod 4 or ArkType, wrap a Valibot schema in toStandardJsonSchema of " +
  "@valibot/to-json-schema, or give the schema a Standard JSON Schema.";

const unstableFieldsOf = new WeakMap<AnySchema, string[][]>();
/** The source texts of zod's own string normalizations, which may run twice. */
let normalizations: ReadonlySet<string> | undefined;

/** @throws `invalid_argument` if a state's schema converts a value, or hides its fields. */
export function checkStateSchema(name: string, schema: AnySchema): void {
  if (!(schema instanceof z.core.$ZodType)) {
    checkDescribed(name, schema);
    const path = fallbackPathOf(schema);
    if (path !== undefined) throw conversionError(name, path, "a fallback", catchRemedy);
    return;
  }
  for (const [part, path] of partsWithPaths(schema)) {
    const conversion = conversionOf(part._zod.def as Definition);
    if (conversion === undefined) continue;
    const remedy = part._zod.def.type === "catch" ? catchRemedy : conversionRemedy;
    throw conversionError(name, path, conversion, remedy);
  }
}

/** Like {@linkcode checkStateSchema}, but passes a schema with a lazy part that is not defined yet. */
export function checkStateSchemaEarly(name: string, schema: AnySchema): void {
  try {
    checkStateSchema(name, schema);
  } catch (error) {
    if (!(error instanceof ReferenceError)) throw error;
  }
}

function conversionError(name: string, path: string, conversion: string, remedy: string): Error {
  const place = path === "" ? "the state" : `the state's field "${path}"`;
  const message = `${name}: ${place} has ${conversion}, which would change stored values again`;
  return new MycnetError("invalid_argument", message, { remedy });
}

/** Finds Valibot's form of a catch. It replaces a value only once, so no write could notice it. */
function fallbackPathOf(schema: AnySchema): string | undefined {
  if (schema["~standard"].vendor !== "valibot") return undefined;
  const overrideSchema = ({ valibotSchema }: { valibotSchema: object }): object | undefined =>
    "fallback" in valibotSchema ? { hasFallback: true } : undefined;
  const libraryOptions = { errorMode: "ignore", overrideSchema };
  const description = renderSchema(schema, "input", { target: "draft-2020-12", libraryOptions });
  const paths = new Map<object, readonly string[]>([[description, []]]);
  for (const [part, path] of paths) {
    const { hasFallback, properties = {}, default: _, ...others } = Object(part);
    if (hasFallback === true) return path.join(".");
    for (const [name, it] of Object.entries(properties)) paths.set(Object(it), [...path, name]);
    for (const it of Object.values(others)) {
      if (typeof it === "object" && it !== null) paths.set(it, path);
    }
  }
  return undefined;
}

function checkDescribed(name: string, schema: AnySchema): void {
  try {
    requireDescription(schema);
  } catch (error) {
    if (error instanceof ReferenceError) throw error;
    const message = `${name}: the fields of the state's schema cannot be listed, so a deploy ` +
      `could lose them: ${textOf(error)}`;
    throw new MycnetError("invalid_argument", message, { remedy: describeRemedy });
  }
}

/**
 * Returns the fields in which a schema may refuse its own output, each as the names on its path.
 * That is a pipe's first half, or a check before a `trim`. Another library may do so anywhere.
 */
export function unstableFields(schema: AnySchema): readonly (readonly string[])[] {
  return unstableFieldsOf.getOrInsertComputed(schema, () => {
    if (!(schema instanceof z.core.$ZodType)) return [[]];
    return partsWithPaths(schema)
      .filter(([{ _zod: { def } }]) => def.type === "pipe" || checksBeforeOverwrite(def))
      .map(([, path]) => path === "" ? [] : path.split("."))
      .toArray();
  });
}

function checksBeforeOverwrite(definition: z.core.$ZodTypeDef): boolean {
  const isOverwrite = (definition.checks ?? []).map((it) => it._zod.def.check === "overwrite");
  // A format such as `z.email()` is its own first check.
  const firstCheck = "check" in definition ? 0 : isOverwrite.indexOf(false);
  return firstCheck >= 0 && isOverwrite.includes(true, firstCheck);
}

/** Yields each part of a schema once, with the dotted path of its field. */
function* partsWithPaths(root: ZodSchema): Generator<[ZodSchema, string]> {
  const paths = new Map([[root, ""]]);
  for (const [schema, path] of paths) {
    yield [schema, path];
    if (paths.size > maxParts || path.length > maxPathLength) continue;
    for (const [name, part] of childrenOf(schema)) {
      paths.getOrInsert(part, [path, name].filter((it) => it !== "").join("."));
    }
  }
}

/** Returns the direct parts of a schema. Only those of an object have a name. */
function childrenOf(schema: ZodSchema): [name: string, part: ZodSchema][] {
  const definition = schema._zod.def as Definition;
  if (definition.type === "lazy") return [["", definition.getter()]];
  const fields = definition.type === "object" ? Object.entries(definition.shape) : [];
  const others: ZodSchema[] = partNames.flatMap((it) => Reflect.get(definition, it) ?? []);
  return [...fields, ...others.map((it): [string, ZodSchema] => ["", it])];
}

/** Names the conversion that a part itself makes, if any. */
function conversionOf(definition: Definition): string | undefined {
  if (definition.type === "catch") return "a catch";
  if (definition.type === "transform" || definition.type === "success") return "a transform";
  if (definition.type === "pipe") {
    if (definition.transform !== undefined) return "a codec";
    if (definition.in._zod.def.type === "transform") return "a preprocess";
    if (changesType(definition)) return "a pipe into another type";
  }
  normalizations ??= new Set(
    overwritesOf(z.string().trim().toLowerCase().toUpperCase().normalize().slugify()._zod.def),
  );
  const isCustom = overwritesOf(definition).some((it) => !normalizations!.has(it));
  return isCustom ? "an overwrite" : undefined;
}

/** True for a pipe such as `z.string().pipe(z.coerce.number())`, which refuses its own output. */
function changesType(pipe: z.core.$ZodPipeDef): boolean {
  const accepted = new Set(partsWithPaths(pipe.in).map(([it]) => it._zod.def.type));
  if (openTypes.some((it) => accepted.has(it))) return false;
  if (partsWithPaths(pipe.in).some(([it]) => isCoercing(it))) return false;
  return partsWithPaths(pipe.out).some(([it]) => isCoercing(it) && !accepted.has(it._zod.def.type));
}

function isCoercing({ _zod: { def } }: ZodSchema): boolean {
  return Reflect.get(def, "coerce") === true;
}

/** Returns the source texts of the functions with which a part's checks replace its value. */
function overwritesOf({ checks = [] }: z.core.$ZodTypeDef): string[] {
  return checks.filter((it) => it._zod.def.check === "overwrite")
    .map((it) => String(Reflect.get(it._zod.def, "tx")));
}
