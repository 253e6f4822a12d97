/** Shared stores: small key-value tables whose values have a schema. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { Schema, SchemaInput, SchemaOutput } from "../kernel/schema.ts";
import type { CommitResult, Coordination, CoordinationOptions } from "./coordination.ts";
import type { Lock } from "./locks.ts";
import type { Presence } from "./presence.ts";
import type { Spores } from "./spores.ts";

/** A record of a store. */
export interface StoreRecord<T> {
  /** The record's key. */
  readonly key: string;
  /** The record's value. In a watch, undefined means that the key does not exist. */
  readonly value: T;
  /** The revision of its last write. */
  readonly revision: number;
}

/** Options of `node.store`: the tier that holds the store. */
export type StoreOptions =
  /** The default: a majority agrees on each write before it counts. */
  | { readonly tier?: "primary" }
  /**
   * Each node reads and writes its own copy, even during a partition, and gossip reconciles the
   * copies: the last write to a key wins. Revisions, `expect` and `update` use only this node's
   * copy.
   */
  | {
    readonly tier: "latent";
    /** Expires a value five minutes after the node that wrote it is gone. Default false. */
    readonly bound?: boolean;
  };

/** The two tiers of {@linkcode StoreOptions}. */
export type StoreTier = "primary" | "latent";

/** The storage backend of shared stores. */
export interface StoreEngine extends Pick<Coordination, "read" | "watch"> {
  /** True if nothing deletes expired keys from this engine's tables. */
  readonly lacksExpiry?: boolean;
  /** Commits a transaction. See {@linkcode Coordination.commit}. */
  commit(...args: Parameters<Coordination["commit"]>): Promise<Omit<CommitResult, "lease">>;
}

/** Options of a write. */
export interface WriteOptions extends CoordinationOptions {
  /**
   * Writes only if each of these keys is at the given revision, where 0 means absent. Otherwise the
   * write throws `conflict`.
   */
  readonly expect?: Readonly<Record<string, number>> | undefined;
  /** Writes only while this lock is held, regardless of clocks. Otherwise it throws `lease_lost`. */
  readonly under?: Pick<Lock, "name" | "record"> | undefined;
  /**
   * Deletes the written keys after this time: `"30m"`, or milliseconds. Without it, `set` and `write`
   * make a key permanent, and `update` keeps its expiry. Not available in latent stores.
   */
  readonly ttl?: number | string | undefined;
}

/** A stored record that does not match the reader's schema. */
export interface InvalidRecord {
  /** The record's key. */
  readonly key: string;
  /** The revision of its last write. */
  readonly revision: number;
  /** The validation error, with the code `corrupted`. */
  readonly error: Error;
}

/** Options of `watchAll`. */
export interface WatchAllOptions extends Pick<CoordinationOptions, "signal"> {
  /** Only keys that start with this string. */
  readonly prefix?: string | undefined;
  /**
   * Receives each record that does not match the schema, which is then skipped. Throw to fail the
   * read. Without it, `list` throws `corrupted`, and a watch logs a warning.
   */
  readonly onInvalid?: ((record: InvalidRecord) => void) | undefined;
}

/** Options of `list`. */
export interface ListOptions extends CoordinationOptions, WatchAllOptions {
  /** The page size. Records are then sorted by key, and a shorter page is the last. */
  readonly limit?: number | undefined;
  /** Starts after this key: the last one of the previous page. */
  readonly after?: string | undefined;
}

/** A key-value store that all nodes share, with a schema for its values. `node.store` opens one. */
export interface SharedStore<S extends Schema<unknown, unknown>> {
  /**
   * Reads a value, or undefined if the key does not exist.
   * @throws `corrupted` if the stored value does not match the schema; `no_quorum`; `aborted`.
   */
  get(key: string, options?: CoordinationOptions): Promise<SchemaOutput<S> | undefined>;
  /** Reads a value with its revision. @throws as {@linkcode SharedStore.get}. */
  record(
    key: string,
    options?: CoordinationOptions,
  ): Promise<StoreRecord<SchemaOutput<S>> | undefined>;
  /**
   * Lists records: the oldest key first, or sorted by key with `limit` or `after`.
   * @throws `corrupted` for a record that does not match the schema, unless `onInvalid` takes it;
   * `no_quorum`; `aborted`.
   */
  list(options?: ListOptions): Promise<StoreRecord<SchemaOutput<S>>[]>;
  /**
   * Writes a value.
   * @returns its revision.
   * @throws `invalid_argument`, naming the field; `no_quorum` and `lease_lost`, after which it may or
   * may not have been written; `conflict` as the options say; `overloaded` when there is no room.
   */
  set(key: string, value: SchemaInput<S>, options?: WriteOptions): Promise<number>;
  /** Deletes a key, if it exists. @throws as {@linkcode SharedStore.set}. */
  delete(key: string, options?: WriteOptions): Promise<void>;
  /**
   * Writes several values atomically.
   * @param values an object or a Map of values by key; undefined deletes a key.
   * @returns their revision.
   * @throws as {@linkcode SharedStore.set}.
   */
  write(
    values:
      | Readonly<Record<string, SchemaInput<S> | undefined>>
      | ReadonlyMap<string, SchemaInput<S> | undefined>,
    options?: WriteOptions,
  ): Promise<number>;
  /**
   * Changes a value with a function, and retries if another write came in between. Fields that the
   * function leaves unchanged, and fields that the schema does not know, keep their stored form.
   * @param change receives the current value, or undefined, and returns the next one; undefined
   * deletes the key. It may run several times.
   * @returns the last result of `change`.
   * @throws what `change` throws; `conflict` if other writes kept winning until `timeout`; and as
   * {@linkcode SharedStore.get} and {@linkcode SharedStore.set}.
   */
  update<R extends SchemaInput<S> | undefined>(
    key: string,
    change: (present: SchemaOutput<S> | undefined) => R | Promise<R>,
    options?: Omit<WriteOptions, "expect">,
  ): Promise<R>;
  /**
   * Watches one key: yields its current record, then one for each write or deletion. Writes may be
   * coalesced if the reader falls behind. A value that does not match the schema is skipped and
   * reported. Ends when the signal aborts, the loop exits or the node stops.
   */
  watch(
    key: string,
    options?: Omit<WatchAllOptions, "prefix">,
  ): AsyncGenerator<StoreRecord<SchemaOutput<S> | undefined>, void, undefined>;
  /**
   * Watches the store, or the keys with a prefix: yields all records, then one list for each
   * transaction. A record that does not match the schema is skipped and reported.
   */
  watchAll(
    options?: WatchAllOptions,
  ): AsyncGenerator<StoreRecord<SchemaOutput<S> | undefined>[], void, undefined>;
}

/** The node that opens a store. A reload may replace its plugins while the store is in use. */
export interface StoreOwner {
  /** Returns the engine of primary stores. */
  coordination(): Coordination;
  /** Returns the engine of latent stores. */
  spores(): Spores;
  /** Returns true once the node is stopping. */
  isStopping(): boolean;
}

/** Implements `node.store`. */
export interface SharedStores {
  /** See `Node.store`. */
  open<S extends Schema<unknown, unknown>>(
    owner: StoreOwner,
    name: string,
    schema: S,
    options: StoreOptions,
  ): SharedStore<S>;
  /** See `Node.presence`. */
  presence<S extends Schema<unknown, unknown>>(
    owner: StoreOwner & { readonly id: string },
    topic: string,
    schema: S,
  ): Presence<S>;
}

/** The capability token of {@linkcode SharedStores}. */
export const sharedStores: Capability<SharedStores> = capability("mycnet.stores");
