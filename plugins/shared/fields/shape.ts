/** Reads the fields of a JSON Schema through its references, unions and intersections. */
import type { JsonSchema } from "../../../core/mod.ts";

/** The keywords that concern fields. */
interface Schema {
  readonly $schema?: string;
  readonly $ref?: string;
  readonly type?: unknown;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly default?: unknown;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: Schema | boolean;
  readonly items?: Schema;
  readonly prefixItems?: readonly Schema[];
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
}

/** An object or a list that a schema allows. */
export interface Variant {
  readonly isList: boolean;
  readonly fields: ReadonlyMap<string, Shape>;
  readonly required: readonly string[];
  /** The fields with a constant value, which tell the variants of a union apart. */
  readonly tags: ReadonlyMap<string, unknown>;
  /** The items of a list, or the undeclared fields of an object that keeps them. */
  readonly rest: Shape | undefined;
}

/** Intersections of unions multiply their variants. */
const maxVariants = 1024;
const anything: Schema = Object.freeze({});

/** The structure of a schema's values. It is read on demand, because a schema may be recursive. */
export class Shape {
  readonly #schema: Schema;
  readonly #root: Schema;
  /** The shapes of the whole document, so that a recursive schema has finitely many. */
  readonly #known: Map<Schema, Shape>;
  #variants: readonly Variant[] | undefined;

  private constructor(schema: Schema, root: Schema, known: Map<Schema, Shape>) {
    this.#schema = schema;
    this.#root = root;
    this.#known = known;
  }

  /** Returns the shape of a whole schema. */
  static of(schema: JsonSchema | undefined): Shape {
    const root = schema ?? anything;
    return new Shape(root, root, new Map());
  }

  /** Empty for a scalar, and for a schema that says nothing about its values. */
  get variants(): readonly Variant[] {
    if (this.#variants !== undefined) return this.#variants;
    this.#variants = []; // Ends a cycle of references.
    try {
      this.#variants = this.#read().slice(0, maxVariants);
    } catch {
      // Another node has published a malformed schema.
    }
    return this.#variants;
  }

  /** True if a missing value is replaced. */
  get hasDefault(): boolean {
    return this.#schema.default !== undefined;
  }

  /** True if the schema lists its values, and this is not among them. */
  excludes(value: unknown): boolean {
    const { $ref, enum: values } = this.#schema;
    const listed = $ref === undefined ? values : resolve(this.#root, $ref).enum;
    return listed !== undefined && !listed.includes(value);
  }

  /** True if the schema names the JSON type of a value, whatever else it demands of it. */
  hasTypeOf(value: unknown): boolean {
    const { $ref, anyOf, oneOf, allOf, type, enum: values = [this.#schema.const] } = this.#schema;
    if ($ref !== undefined) return this.#part(resolve(this.#root, $ref)).hasTypeOf(value);
    const parts = anyOf ?? oneOf ?? allOf;
    if (parts !== undefined) return parts.some((it) => this.#part(it).hasTypeOf(value));
    const types = type === undefined ? values.map(jsonTypeOf) : [type].flat();
    if (types.includes("integer") && Number.isInteger(value)) return true;
    return value !== undefined && types.includes(jsonTypeOf(value));
  }

  /** True if null is one of the values. Use it only for a schema of this node. */
  get allowsNull(): boolean {
    const { $ref, anyOf, oneOf, allOf, type, enum: values } = this.#schema;
    if ($ref !== undefined) return this.#part(resolve(this.#root, $ref)).allowsNull;
    const union = anyOf ?? oneOf;
    if (union !== undefined) return union.some((it) => this.#part(it).allowsNull);
    if (allOf !== undefined) return allOf.every((it) => this.#part(it).allowsNull);
    if (values !== undefined) return values.includes(null);
    if (this.#schema.const !== undefined) return this.#schema.const === null;
    return type === undefined || [type].flat().includes("null");
  }

  #read(): readonly Variant[] {
    const { $ref, anyOf, oneOf, allOf, type, properties, items, prefixItems = [] } = this.#schema;
    if ($ref !== undefined) return this.#part(resolve(this.#root, $ref)).variants;
    const union = anyOf ?? oneOf;
    if (union !== undefined) return union.flatMap((it) => this.#part(it).variants);
    if (allOf !== undefined) return allOf.map((it) => this.#part(it).variants).reduce(intersect);
    if (type === "object" || properties !== undefined) return [this.#object()];
    if (type === "map") return [this.#list(Object.values(items!.properties!))];
    const parts = items ? [...prefixItems, items] : prefixItems;
    return parts.length === 0 ? [] : [this.#list(parts)];
  }

  #object(): Variant {
    const { properties = {}, required = [], additionalProperties } = this.#schema;
    const entries = Object.entries(properties);
    const constants = entries.filter(([, it]) => it.const !== undefined);
    const rest = additionalProperties === true ? anything : additionalProperties;
    return {
      isList: false,
      fields: new Map(entries.map(([name, it]) => [name, this.#part(it)])),
      required: required.filter((it) => typeof it === "string"),
      tags: new Map(constants.map(([name, it]) => [name, it.const])),
      rest: rest ? this.#part(rest) : undefined,
    };
  }

  #list(anyOf: readonly Schema[]): Variant {
    const rest = this.#part({ anyOf });
    return { isList: true, fields: new Map(), required: [], tags: new Map(), rest };
  }

  /** The items of a set or a map are a document of their own. */
  #part(schema: Schema): Shape {
    const root = schema.$schema === undefined ? this.#root : schema;
    return this.#known.getOrInsertComputed(schema, () => new Shape(schema, root, this.#known));
  }
}

function jsonTypeOf(value: unknown): string {
  if (value === null) return "null";
  if (value instanceof Date) return "date";
  return Array.isArray(value) ? "array" : typeof value;
}

/** Follows a JSON Pointer (RFC 6901). */
function resolve(root: Schema, reference: string): Schema {
  const steps = reference.split("/").slice(1);
  const names = steps.map((it) => it.replaceAll("~1", "/").replaceAll("~0", "~"));
  return names.reduce((schema, name) => Reflect.get(schema, name), root);
}

function intersect(left: readonly Variant[], right: readonly Variant[]): readonly Variant[] {
  const merge = (a: Variant, b: Variant): Variant => ({
    isList: a.isList,
    fields: new Map([...a.fields, ...b.fields]),
    required: [...a.required, ...b.required],
    tags: new Map([...a.tags, ...b.tags]),
    rest: a.rest ?? b.rest,
  });
  return left.values().flatMap((a) => right.map((b) => merge(a, b))).take(maxVariants).toArray();
}
