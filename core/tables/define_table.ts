/** Table definitions: a session type with the methods that every table has. */
import type { DefinitionName, ReservedBySessions } from "../contracts/reserved_names.ts";
import type {
  AnySchema,
  ErrorSchemas,
  JsonSchema,
  MethodDefinition,
  ServiceDefinition,
} from "../contracts/services.ts";
import type { IndexesOfSchema, SessionIndexes } from "../contracts/session_indexes.ts";
import type { SessionMethods } from "../contracts/sessions.ts";
import type { AnyTable, TableDefinition, TableMethods, TableParts } from "../contracts/tables.ts";
import { isPlain } from "../kernel/config.ts";
import { MycnetError } from "../kernel/errors.ts";
import { defineSessionAs, schemaOf } from "../kit/define_session.ts";
import { type RenderOptions, renderSchema, type SchemaSide } from "../kit/describe_schema.ts";

/** More shards make each query dearer, and one host can lead only so many at full speed. */
const defaultShards = 4;

/** The name of a method that every table has. */
export type TableMethodName = keyof TableMethods<AnySchema>;

/**
 * Defines a table: a session type for plain records, which needs no methods and no handlers.
 *
 * @example
 * ```ts
 * import { z } from "zod";
 * import { defineTable } from "@mycnet/runtime";
 *
 * const articles = defineTable("article", {
 *   state: z.object({ title: z.string(), authorId: z.string(), createdAt: z.date() }),
 *   indexes: { byAuthor: { on: ["authorId"], orderBy: "createdAt" } },
 * });
 * ```
 * @throws {MycnetError} `invalid_argument`, naming the field and what it should be.
 */
export function defineTable<
  S extends AnySchema,
  M extends SessionMethods = Readonly<Record<never, never>>,
  E extends ErrorSchemas = Readonly<Record<never, never>>,
  V extends AnySchema | undefined = undefined,
  const I extends SessionIndexes = SessionIndexes,
>(
  name: DefinitionName<M, ReservedBySessions | keyof TableMethods<AnySchema>>,
  parts: TableParts<S, M, E, V, I> & { readonly indexes?: NoInfer<IndexesOfSchema<S, I>> },
): TableDefinition<S, M, E, V, I> {
  const { state, stateVersion = 1, version = stateVersion, shards = defaultShards } = parts ?? {};
  const standard = standardMethods(state);
  const taken = Object.keys(parts?.methods ?? {}).find((it) => Object.hasOwn(standard, it));
  if (taken !== undefined) {
    const message =
      `${name}/${taken} is a method of every table; remove it, or choose another name`;
    throw new MycnetError("invalid_argument", message);
  }
  // The standard methods are checked last, so that an error about the state names the state.
  const own = { ...parts, version, shards, methods: { ...parts?.methods, get: standard.get } };
  const type = defineSessionAs("defineTable", name as string, own as never);
  const methods: Record<string, unknown> = { ...type.methods };
  for (const [method, declared] of Object.entries(standard)) {
    methods[method] = { ...declared, ...type.methods[method], stateVersion };
  }
  return Object.freeze({ ...type, methods, isTable: true }) as never;
}

/** Returns true for a definition that `defineTable` created. */
export function isTable(definition: ServiceDefinition): definition is AnyTable {
  return (definition as Partial<AnyTable> | undefined)?.isTable === true;
}

const standardNames: readonly TableMethodName[] = ["get", "insert", "put", "update", "delete"];

/** True for the name of a method that every table has. */
export function isTableMethod(name: string): boolean {
  return standardNames.includes(name as TableMethodName);
}

/** Returns the table's `stateVersion` for a method that every table has, or else undefined. */
export function stateVersionOf(method: MethodDefinition): number | undefined {
  return (method as { readonly stateVersion?: number }).stateVersion;
}

function standardMethods(state: AnySchema): Record<TableMethodName, SessionMethods[string]> {
  const describe = (side: SchemaSide, options: RenderOptions) => renderSchema(state, side, options);
  const nothing = schemaOf(() => ({ value: undefined }), undescribed);
  const boolean = schemaOf((value) => ({ value }), () => ({ type: "boolean" }));
  // A stored record may have values and fields that only another version of the schema accepts.
  const stored = schemaOf((value) => ({ value }), (options) => describe("output", options));
  // The host checks the changed record as a whole.
  const changes = schemaOf(
    (value) => isPlain(value) ? { value } : { issues: [{ message: "expected an object" }] },
    (options) => describeChanges(describe("input", options)),
  );
  return {
    get: { input: nothing, output: stored, readOnly: true, anyCopy: true },
    insert: { input: state, output: nothing, outsideEffects: false },
    put: { input: state, output: nothing, outsideEffects: false },
    update: { input: changes, output: stored, outsideEffects: false },
    delete: { input: nothing, output: boolean, outsideEffects: false },
  };
}

/** Describes an update's input: no field is required, and an optional one may be null. */
function describeChanges(record: JsonSchema): JsonSchema {
  const { required = [], ...schema } = record;
  if (!isPlain(schema.properties)) return schema;
  const properties = Object.entries(schema.properties).map(([name, field]) => {
    // An update keeps a field that it leaves out, so no default applies.
    const { default: fallback, ...changed } = Object(field);
    const isOptional = !(required as string[]).includes(name) && fallback === undefined;
    return [name, isOptional ? { anyOf: [changed, { type: "null" }] } : changed];
  });
  return { ...schema, properties: Object.fromEntries(properties) };
}

function undescribed(): never {
  throw new TypeError("JSON Schema cannot describe undefined");
}
