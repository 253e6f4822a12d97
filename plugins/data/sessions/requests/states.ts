/** Encoded states, and the request that converts them to another version of the code. */
import { sameBytes } from "@mycnet/protocols/bytes";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { HostAsker, TypeShards } from "../../shards/requests/type_shards.ts";

/** An encoded state with the version of its layout. */
export interface VersionedState {
  readonly stateVersion: number;
  readonly state: Uint8Array;
}

/** A stored state. */
export interface KeyedState extends VersionedState {
  readonly key: string;
  /** True if its last conversion has failed. The next attempt then gets a short timeout. */
  readonly hasFailed?: boolean;
  /** The stored state from which an operator has made this one. See `SessionType.accept`. */
  readonly basis?: VersionedState | undefined;
}

/** A request to convert states, for a host whose code has `stateVersion`. */
export interface ConvertInput {
  readonly stateVersion: number;
  /** If set, the host must also declare this index, with defaults for the fields in `defaulted`. */
  readonly index?:
    | { readonly signature: string; readonly defaulted: readonly string[] }
    | undefined;
  /** If set, the host must have this `SessionType.migrateHash`. */
  readonly code?: string | undefined;
  /** True for the states of a dry run, which are checked like those of a write. */
  readonly isSupplied?: boolean | undefined;
  readonly states: readonly KeyedState[];
}

/** A converted state, or the reason why the conversion has failed. */
export type ConvertedState = string | {
  readonly state: Uint8Array;
  /** Of a supplied state, the fields that the schema does not know. */
  readonly unknownFields?: readonly string[] | undefined;
  /** True if the index has a default that differs each time, such as a random id. */
  readonly isComputed?: boolean;
  /** True if `migrate` gives other values for the index each time. */
  readonly isRandom?: boolean;
};

/** The requests, by name. */
export interface ConversionRequests {
  /** Returns null if the host has other code. */
  convert(input: ConvertInput): ConvertedState[] | null;
}

/** The shards of a session type. */
export type SessionShards = TypeShards & HostAsker<ConversionRequests>;

/** Returns the encoded state of a listed session, unless it was listed without states. */
export function encodedStateOf(session: ListedSession): Uint8Array | undefined {
  const [_key, _bytes, _changedAt, _timers, _stateVersion, state] = session;
  return state;
}

/** Returns the `stateVersion` of a listed session. */
export function stateVersionOf(session: ListedSession): number {
  const [_key, _bytes, _changedAt, _timers, stateVersion] = session;
  return stateVersion;
}

/** Returns the state of a session that was listed with it. */
export function keyedStateOf(session: ListedSession): KeyedState {
  const [key, _bytes, _changedAt, _timers, stateVersion, state] = session;
  return { key, stateVersion, state: state! };
}

/** True if two states are stored alike, or both absent. */
export function isSameState(a: VersionedState | undefined, b: VersionedState | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return a.stateVersion === b.stateVersion && sameBytes(a.state, b.state);
}
