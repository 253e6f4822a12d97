/**
 * The requests with which bulk operations change sessions.
 *
 * An operator's function runs in the caller, while calls go on changing the sessions. So a bulk
 * update is optimistic: each write names the state that the caller has read, and the shard answers
 * `conflict` if the session has changed since. The caller then reads it again.
 */
import type { TimerTuple } from "@mycnet/protocols/sessions";
import type { FieldMask } from "../../../shared/records/field_mask.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import type { ShardAsker } from "../../shards/requests/type_shards.ts";

/** A conditional change of one session. */
export interface SessionWrite {
  readonly key: string;
  /** The new state. Undefined deletes the session. */
  readonly state?: Uint8Array | undefined;
  /** The version of `state`. Default: the host's. */
  readonly stateVersion?: number | undefined;
  /**
   * True if `state` has been parsed before, and so is no input of the schema. A file that
   * release 9 has exported marks its states so if the schema had transforms.
   */
  readonly isStored?: boolean | undefined;
  /** The new timers. Default: the session keeps its timers. */
  readonly timers?: readonly TimerTuple[] | undefined;
  /** The state that the session must have, or null if it must not exist. Default: any. */
  readonly expected?: VersionedState | null | undefined;
}

/**
 * `conflict` means that the session did not match `expected`. A `reason` says why a write failed.
 */
export type WriteOutcome = "changed" | "unchanged" | "conflict" | { readonly reason: string };

/** A shard's answer to a write. With `unknownFields: "report"`, it may name such fields. */
export type WriteResult = WriteOutcome | {
  readonly outcome: "changed" | "unchanged";
  readonly unknownFields: readonly string[];
};

/** What all writes of an operation share. */
export interface BulkOperation {
  readonly id: string;
  readonly name: "update" | "delete" | "import";
  readonly dryRun: boolean;
  readonly eraseHistory?: boolean | undefined;
  /** What to do about fields that the schema does not know. Default: keep them. */
  readonly unknownFields?: "report" | "refuse" | undefined;
  /** For an import into a table: the fields that the caller declares. Default: the host's. */
  readonly mask?: FieldMask | undefined;
}

/**
 * Writes to one shard. Each write has a sequence number, under which the shard keeps a receipt, so
 * a batch that is retried after a failover repeats no write.
 */
export interface WriteBatch extends BulkOperation {
  readonly writes: readonly SessionWrite[];
  /** The id of the writer, which together with a sequence number identifies a write. */
  readonly client: string;
  /** The number of the first write. All lower ones have been answered. */
  readonly sequence: number;
  /** How long the batch may be retried, in ms. */
  readonly retryMs: number;
}

/** The requests, by name. */
export interface BulkRequests {
  /** Changes sessions without a handler. */
  writeSessions(input: WriteBatch): WriteResult[];
  /** Returns the state's JSON Schema as text. */
  stateSchema(input: null): { stateVersion: number; schema: string };
}

/** Lets `deleteMany` with `eraseHistory` find the deleted sessions that a history still holds. */
export interface ErasureRequests {
  /** Returns the next deleted sessions that the history still has, each with its last state. */
  deletedKeys(
    input: { prefix: string; after: string },
  ): { sessions: (VersionedState & { key: string })[]; next?: string | undefined };
}

/** The shards of a type, for a bulk operation. */
export type BulkShards = SessionShards & ShardAsker<BulkRequests & ErasureRequests>;
