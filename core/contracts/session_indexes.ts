/** Secondary indexes, which find the sessions of a type by the values in their state. */
import type { SchemaOutput } from "../kernel/schema.ts";
import type { AnySchema } from "./services.ts";

/** The limits of indexes. */
export const indexLimits = {
  /** The maximum number of indexes that a session type declares. */
  indexes: 8,
  /** The maximum number of fields in `on`. */
  fields: 8,
  /** The maximum size of an indexed string or bigint, in bytes of UTF-8. */
  valueBytes: 1024,
  /** The maximum number of entries of one session in one index, such as the items of an array. */
  entries: 128,
  /** The maximum size of those entries' ordered values together, in bytes. */
  orderBytes: 32 * 1024,
  /** The maximum number of values in `anyOf`, and of their combinations in one query. */
  values: 1000,
  /** The maximum number of sessions in a page. */
  pageItems: 1000,
  /** The maximum number of live queries of one session type on one node. */
  watchers: 32_768,
} as const;

/** A value that can be indexed. */
export type IndexValue = string | number | boolean | bigint | Date | null;

/** One index of a session type. */
export interface IndexDefinition<
  Field extends string = string,
  Ordered extends string = string,
> {
  /** The fields that a query compares for equality, such as `"owner"` or `"address.city"`. */
  readonly on: readonly Field[];
  /** The field by which results are ordered. Default: they are ordered by key. */
  readonly orderBy?: Ordered | undefined;
  /** No two sessions may have the same values in the `on` fields, unless one of those is null. */
  readonly unique?: boolean | undefined;
  /** Accepts that the values of `orderBy` are on disk unencrypted, even with a state key. */
  readonly plaintextOrder?: boolean | undefined;
  /**
   * Declares that `migrate` leaves the indexed values of states of this `stateVersion` and later
   * ones as they are. After a deploy, the index then answers without waiting for them to be read.
   */
  readonly unchangedSince?: number | undefined;
}

/** The indexes of a session type, by name. */
export type SessionIndexes = Readonly<Record<string, IndexDefinition>>;

/** An array's item, or any other value itself. */
export type IndexedItem<T> = T extends readonly (infer Item)[] ? Item : T;

/** The paths of a state's fields that can be indexed. `Arrays` says whether they may be in arrays. */
export type IndexField<T, Arrays = true, Depth extends unknown[] = []> = unknown extends T ? string
  : Depth["length"] extends 5 ? never
  : T extends IndexValue | ArrayLike<unknown> | ReadonlySet<unknown> | ReadonlyMap<unknown, unknown>
    ? never
  : T extends object ? {
      [K in keyof T & string]:
        | (unknown extends T[K] ? K
          : [
            Extract<Arrays extends true ? IndexedItem<T[K]> : T[K], NonNullable<IndexValue>>,
          ] extends [never] ? never
          : K)
        | `${K}.${IndexField<
          Arrays extends true ? IndexedItem<T[K]> : T[K],
          Arrays,
          [...Depth, 0]
        >}`;
    }[keyof T & string]
  : never;

/** Checks that the indexes of a definition name fields of its state, unless those are any strings. */
export type IndexesOfState<State, Indexes extends SessionIndexes> = string extends
  Indexes[keyof Indexes]["on"][number] ? unknown
  : Readonly<Record<string, IndexDefinition<IndexField<State>, IndexField<State, false>>>>;

/**
 * Like {@linkcode IndexesOfState}, for a schema that may be generic. The compiler cannot list the
 * fields of a generic state, but it can go by an object schema's shape, or by a constraint.
 */
export type IndexesOfSchema<S extends AnySchema, Indexes extends SessionIndexes> =
  | IndexesOfState<SchemaOutput<S>, Indexes>
  | (S extends { shape: infer Shape } ? IndexesOfState<
      { [K in keyof Shape]: Shape[K] extends AnySchema ? SchemaOutput<Shape[K]> : never },
      Indexes
    >
    : never)
  | {
    fits: unknown;
    differs: never;
  }[
    S extends unknown
      ? (Indexes extends IndexesOfState<SchemaOutput<S>, Indexes> ? "fits" : "differs")
      : never
  ];

/** The type of the values that an index has for a field. */
export type IndexFieldValue<T, Path> = unknown extends T ? IndexValue
  : Path extends `${infer Head}.${infer Rest}`
    ? (T extends unknown
      ? (Head extends keyof T ? IndexFieldValue<IndexedItem<T[Head]>, Rest> : never)
      : never)
  : T extends unknown
    ? (Path extends keyof T
      ? (unknown extends T[Path] ? IndexValue : Extract<IndexedItem<T[Path]>, IndexValue>)
      : never)
  : never;

/** The bounds of a query's ordered field. */
export interface IndexRange<Value = IndexValue> {
  /** Only values greater than this one. */
  readonly gt?: Value | undefined;
  /** Only values greater than or equal to this one. */
  readonly gte?: Value | undefined;
  /** Only values less than this one. */
  readonly lt?: Value | undefined;
  /** Only values less than or equal to this one. */
  readonly lte?: Value | undefined;
}

/** The key of the values in {@linkcode AnyOf}. All copies of the runtime in a process share it. */
export const anyOfKey: unique symbol = Symbol.for("mycnet.any_of");

/** A condition that matches any of several values. Create it with `anyOf`. */
export interface AnyOf<Value = IndexValue> {
  /**
   * The values.
   * @ignore
   */
  readonly [anyOfKey]: readonly Value[];
}

/**
 * What a query looks for: a value or `anyOf` for each field of `on`, and optionally a range for
 * `orderBy`.
 */
export type IndexConditions<State, Index extends IndexDefinition> = string extends
  Index["on"][number] ? Readonly<Record<string, IndexValue | AnyOf | IndexRange | undefined>>
  :
    & {
      readonly [Field in Index["on"][number]]:
        | IndexFieldValue<State, Field>
        | AnyOf<IndexFieldValue<State, Field>>;
    }
    & (Index extends { readonly orderBy: infer Ordered extends string } ? {
        readonly [Field in Ordered]?: IndexRange<NonNullable<IndexFieldValue<State, Field>>>;
      }
      : unknown);
