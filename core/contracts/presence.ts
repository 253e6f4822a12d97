/** Presence: who is in a topic now, on any node. */
import type { Schema, SchemaInput, SchemaOutput } from "../kernel/schema.ts";

/** An entry of a presence topic. */
export interface PresenceEntry<T> {
  /** Identifies the entry in the cluster. */
  readonly id: string;
  /** What is present, such as a user. Several entries may have one key. */
  readonly key: string;
  /** The entry's latest value. */
  readonly value: T;
  /** The id of the node that tracks it. */
  readonly node: string;
}

/** What has changed in a topic since a watch last yielded. */
export interface PresenceChanges<T> {
  /** The new entries. */
  readonly joined: PresenceEntry<T>[];
  /** The entries that have a new value. */
  readonly updated: PresenceEntry<T>[];
  /** The entries that have ended, as the watch last showed them. */
  readonly left: PresenceEntry<T>[];
}

/** An entry that this node tracks. Disposing of it ends the entry. */
export interface TrackedPresence<T> extends Disposable {
  /** See {@linkcode PresenceEntry.id}. */
  readonly id: string;
  /** Replaces the value, unless the entry has ended. @throws `invalid_argument`, `too_large`. */
  update(value: T): Promise<void>;
}

/** A presence topic. Reads use this node's copy, and skip entries that do not match the schema. */
export interface Presence<S extends Schema<unknown, unknown>> {
  /**
   * Adds an entry, until it is disposed of or this node stops or fails.
   * @throws `invalid_argument`, `too_large`, `overloaded`, `permission_denied`, `closed`.
   */
  track(key: string, value: SchemaInput<S>): Promise<TrackedPresence<SchemaInput<S>>>;
  /** Returns the entries of all reachable nodes, in no particular order. */
  list(): Promise<PresenceEntry<SchemaOutput<S>>[]>;
  /**
   * Yields all entries as `joined`, and then the changes, until the signal aborts or the node stops.
   * A slow reader gets several changes as one.
   */
  watch(
    options?: { readonly signal?: AbortSignal | undefined },
  ): AsyncGenerator<PresenceChanges<SchemaOutput<S>>, void, undefined>;
}
