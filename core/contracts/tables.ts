/** Tables: session types that store plain records, and come with their methods. */
import type { Schema, SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { AnySchema, ErrorSchemas } from "./services.ts";
import type { SessionIndexes } from "./session_indexes.ts";
import type {
  SessionCallOptions,
  SessionDefinition,
  SessionHandlers,
  SessionMethods,
  SessionParts,
  SessionsOf,
} from "./sessions.ts";

/**
 * New values for some fields of a record. Undefined leaves a field as it is. Null removes an
 * optional field, unless its schema allows null as a value.
 */
export type RecordChanges<Input, State = Input> = {
  readonly [Field in keyof Input]?:
    | Input[Field]
    | undefined
    // Null, for a field that a stored record may lack.
    | (Field extends keyof State ? Record<never, never> extends Pick<State, Field> ? null : never
      : never);
};

/** The methods that every table has, as gateways and `authorize` see them. */
export type TableMethods<S extends AnySchema> = {
  readonly get: {
    readonly input: Schema<void>;
    readonly output: Schema<SchemaOutput<S> | undefined>;
    readonly readOnly: true;
  };
  readonly insert: { readonly input: S; readonly output: Schema<void> };
  readonly put: { readonly input: S; readonly output: Schema<void> };
  readonly update: {
    readonly input: Schema<
      RecordChanges<SchemaInput<S>, SchemaOutput<S>>,
      RecordChanges<SchemaOutput<S>>
    >;
    readonly output: S;
  };
  readonly delete: { readonly input: Schema<void>; readonly output: Schema<boolean> };
};

/** The second argument of `defineTable`. The other settings are those of a session type. */
export interface TableParts<
  S extends AnySchema,
  M extends SessionMethods,
  E extends ErrorSchemas,
  V extends AnySchema | undefined,
  I extends SessionIndexes = SessionIndexes,
> extends Omit<SessionParts<S, M, E, V, I>, "version" | "methods" | "shards"> {
  /** Raise it when a deploy adds a field or a method. Default: the `stateVersion`, or 1. */
  readonly version?: number;
  /** Methods of its own, beside those of every table. */
  readonly methods?: M;
  /** The number of shards. `mycnet sessions reshard` changes it later. Default 4. */
  readonly shards?: number | undefined;
}

/** The contract shared by a table's clients and hosts. Created by `defineTable`. */
export interface TableDefinition<
  S extends AnySchema = AnySchema,
  M extends SessionMethods = SessionMethods,
  E extends ErrorSchemas = ErrorSchemas,
  V extends AnySchema | undefined = AnySchema | undefined,
  I extends SessionIndexes = SessionIndexes,
> extends SessionDefinition<S, TableMethods<S> & M, E, V, I> {
  /** Marks the session type as a table. */
  readonly isTable: true;
}

/** The handlers of a table's own methods. Without `create`, the state of an absent key throws. */
export type TableHandlers<D, Extra = unknown> = D extends AnyTable ?
    & Omit<SessionHandlers<D, Extra>, keyof TableMethods<AnySchema> | "create">
    & Partial<Pick<SessionHandlers<D, Extra>, "create" & keyof SessionHandlers<D, Extra>>>
    & { readonly [Name in keyof TableMethods<AnySchema>]?: never }
  : never;

/** Options of a read from a table. */
export type TableReadOptions = Omit<SessionCallOptions, "idempotencyKey">;

/** Reads and writes the records of a table by their keys. */
export interface TableRecords<State = unknown, Input = State> {
  /** Returns a record, or undefined if the key is absent. */
  get(key: string, options?: TableReadOptions): Promise<State | undefined>;
  /** Returns a result for each key, in their order. It takes one request for each host. */
  getMany(keys: Iterable<string>, options?: TableReadOptions): Promise<(State | undefined)[]>;
  /** Stores a new record. @throws `conflict` if the key exists; `unique_violation`. */
  insert(key: string, state: Input, options?: SessionCallOptions): Promise<void>;
  /** Stores a record, whether or not the key exists. @throws `unique_violation`. */
  put(key: string, state: Input, options?: SessionCallOptions): Promise<void>;
  /**
   * Changes some fields, and returns the new record. Null removes an optional field.
   * @param changes the new values, or a function that computes them from the record. The key is
   * locked meanwhile, as in a transaction, so the function may run more than once.
   * @throws `not_found` if the key is absent; `unique_violation`.
   */
  update(
    key: string,
    changes: RecordChanges<Input, State> | ((state: State) => RecordChanges<Input, State>),
    options?: SessionCallOptions,
  ): Promise<State>;
  /** Deletes a record with its timers and events. Returns false if the key was absent. */
  delete(key: string, options?: SessionCallOptions): Promise<boolean>;
}

/** Any table's definition. */
export type AnyTable = SessionDefinition & { readonly isTable: true };

/** The result of `tx.table` for a definition. */
export type RecordsOf<D extends AnyTable> = TableRecords<
  SchemaOutput<D["session"]["state"]>,
  SchemaInput<D["session"]["state"]>
>;

/** Follows the records of a table. */
export interface RecordWatches<State = unknown> {
  /**
   * Yields a record as it is, and again after each change. Undefined means that the key is absent.
   * A slow reader skips to the latest value, and an outage only delays it.
   * @param options apply to each read.
   * @throws as `get`; `aborted`.
   */
  watch(key: string, options?: TableReadOptions): AsyncIterableIterator<State | undefined>;
}

/** The result of `node.table` for a definition: its records by key, and all of `node.sessions`. */
export type TableOf<D extends AnyTable> =
  & RecordsOf<D>
  & RecordWatches<SchemaOutput<D["session"]["state"]>>
  & SessionsOf<D>;
