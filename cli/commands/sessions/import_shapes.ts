/** Tells an import, from the JSON Schema of a state, what each column or item may hold. */
import type { JsonSchema } from "../../../core/mod.ts";

/** One kind of value that a place may hold. */
export interface Alternative {
  /** A type of JSON Schema, or `date`, `bigint`, `bytes` or `set`. */
  readonly type: string;
  readonly schema: JsonSchema;
}

const anyTypes = ["string", "number", "boolean", "null", "array", "object"];

/** What a place in a state may hold. Its parts are resolved on use, since a schema may recur. */
export class Shape {
  readonly alternatives: readonly Alternative[];
  readonly #root: JsonSchema;
  readonly #types: ReadonlySet<string>;
  readonly #parts = new Map<string | number, Shape>();
  #fields: ReadonlySet<string> | undefined;

  constructor(root: JsonSchema, schemas: readonly JsonSchema[] = [root]) {
    this.#root = root;
    this.alternatives = schemas.flatMap((it) => alternativesOf(root, it, []));
    this.#types = new Set(this.alternatives.map((it) => it.type));
  }

  /** True if the value may have one of these types. */
  allows(...types: string[]): boolean {
    return types.some((it) => this.#types.has(it));
  }

  /** The names of the declared fields. */
  get fields(): ReadonlySet<string> {
    return this.#fields ??= new Set(
      this.#objects.flatMap((it) => Object.keys(it.properties ?? {})),
    );
  }

  /** True if fields of any name are allowed, as in a record. */
  get isOpen(): boolean {
    return this.#objects.some((it) => it.additionalProperties ?? it.properties === undefined);
  }

  /** True if a field must be given. */
  requires(name: string): boolean {
    return this.#objects.every((it) => (it.required as string[] | undefined)?.includes(name));
  }

  /** True if no state is valid without a field. One of any type, or with a fallback, may be absent. */
  cannotLack(name: string): boolean {
    const field = this.field(name);
    const takesAnything = anyTypes.every((it) => field.allows(it));
    const hasFallback = this.#objects.some((it) =>
      "default" in Object(Object(it.properties)[name])
    );
    return this.requires(name) && !takesAnything && !hasFallback;
  }

  /** Returns the shape of a field. */
  field(name: string): Shape {
    const isDeclared = this.fields.has(name);
    return this.#parts.getOrInsertComputed(isDeclared ? name : -1, () => {
      const schemas = this.#objects.flatMap(({ properties = {}, additionalProperties }) => {
        if (!isDeclared) return [additionalProperties || {}];
        return Object.hasOwn(properties!, name) ? [Object(properties)[name]] : [];
      });
      return new Shape(this.#root, schemas.length > 0 ? schemas : [{}]);
    });
  }

  /** Returns the shape of an item of an array, a tuple or a set. */
  item(at: number): Shape {
    const lists = this.alternatives.filter((it) => it.type === "array" || it.type === "set");
    const fixed = lists.map((it) => (it.schema.prefixItems ?? []) as JsonSchema[]);
    const place = Math.min(at, Math.max(0, ...fixed.map((it) => it.length)));
    return this.#parts.getOrInsertComputed(place, () => {
      const schemas = lists.map((it, list) => fixed[list][place] ?? (it.schema.items || {}));
      return new Shape(this.#root, schemas.length > 0 ? schemas : [{}]);
    });
  }

  get #objects(): JsonSchema[] {
    return this.alternatives.filter((it) => it.type === "object").map((it) => it.schema);
  }
}

/** @param followed the references that have led here. */
function alternativesOf(root: JsonSchema, schema: JsonSchema, followed: string[]): Alternative[] {
  const { $ref, anyOf, oneOf, allOf, type } = schema;
  if (typeof $ref === "string") {
    if (followed.includes($ref)) return [];
    const target = $ref.split("/").slice(1).reduce((it, name) => Object(it)[name], root);
    return alternativesOf(root, target ?? {}, [...followed, $ref]);
  }
  const options = anyOf ?? oneOf ?? allOf;
  if (Array.isArray(options)) return options.flatMap((it) => alternativesOf(root, it, followed));
  const values = "const" in schema ? [schema.const] : schema.enum as unknown[] | undefined;
  const ofValues = values?.map((it) => it === null ? "null" : typeof it);
  const types = new Set([type ?? ofValues ?? anyTypes].flat() as string[]);
  return [...types].map((it) => ({ type: it, schema }));
}
