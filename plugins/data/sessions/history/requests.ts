/**
 * The requests that a shard's primary answers about its history. Each is idempotent.
 *
 * A position numbers a change within its shard. A consumer is a named reader of the change feed. It
 * starts with a listing, a snapshot of all sessions, and then follows the changes.
 *
 * A change that keeps crashing the consumer's process is parked until an operator retries it.
 */
import type { StoredTimer } from "@mycnet/protocols/sessions";
import type { ChangeCause, UndoReport } from "../../../../core/mod.ts";
import type { ConsumerStatus } from "../../../shared/views/application_status.ts";
import type { UndoCounts } from "../../../shared/views/undo_views.ts";
import type { ErasureRequests } from "../bulk/requests.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import type { HostAsker, ShardAsker } from "../../shards/requests/type_shards.ts";
import type { ConsumerRequests, CurrentSession, SetAsideKey } from "./consumer_requests.ts";

/** The number of changes, or of listed sessions, that fill a page. */
export const pageRows = 512;

/** A change as it is stored. */
export type HistoryRow = readonly [position: number, value: Uint8Array];

/** A decoded {@linkcode HistoryRow}. */
export interface RecordedChange {
  readonly position: number;
  readonly time: number;
  readonly key: string;
  readonly cause: ChangeCause;
  readonly before: VersionedState | undefined;
  readonly after: VersionedState | undefined;
  /** True if it has erased the earlier changes of its key. */
  readonly erases: boolean;
  /** The timers that a deletion has removed. Undefined for other changes, and in older rows. */
  readonly timers?: readonly StoredTimer[] | undefined;
}

/** How far a consumer has come in one shard. */
export interface FeedCursor {
  /** The last change that it has handled. */
  readonly position: number;
  /** The last session that it has listed. Undefined once the shard is listed. */
  readonly listedKey?: string | undefined;
}

/**
 * The node that runs a consumer. Its `epoch` is a fencing token, which rises with each election.
 */
export interface ConsumerClaim {
  readonly name: string;
  readonly node: string;
  readonly epoch: number;
}

/**
 * A consumer's progress in one shard. The consumer reports it with each poll, and the shard stores
 * it.
 */
export interface ConsumerProgress {
  /** Orders the reports of one feed, which can overtake each other. It is not stored. */
  readonly report?: readonly [feedId: number, sequence: number] | undefined;
  /** The id of its listing. */
  readonly listing: string;
  readonly cursor: FeedCursor;
  /** The number of this shard's sessions and changes that it has handled in this listing. */
  readonly handled: number;
  /** True once its `onListed` has succeeded. */
  readonly isListed: boolean;
  /**
   * Set by the shard if the consumer missed changes before this listing, and so maybe deletions.
   */
  readonly mayKeepDeleted?: boolean | undefined;
  /** Why it fails at the moment. */
  readonly failure?: string | undefined;
  /** The failing keys whose changes it skips. */
  readonly setAside?: readonly SetAsideKey[] | undefined;
  /** The id of the last redelivery that it has handled. */
  readonly redelivered?: string | undefined;
  /** The size of its batches. The next node starts with it, and so avoids the same timeout. */
  readonly batchChanges?: number | undefined;
  /** How many processes in a row have died at the next changes. See feed_losses.ts. */
  readonly losses?: number | undefined;
  /** The same count for `onListed` or `onResumed`. Only shard 0 stores it. */
  readonly announcementLosses?: number | undefined;
  /**
   * The key that is blamed for `losses`. It is kept because a new listing starts at another key.
   */
  readonly suspectKey?: string | undefined;
  /** The id of the last `FeedPage.toUnpark` that it has followed. */
  readonly unparked?: string | undefined;
}

/** What a consumer wants of its next page. */
export interface PageRequest {
  readonly maxBytes: number;
  /** The keys that are set aside, and whose current states it wants. */
  readonly retry?: readonly string[] | undefined;
  /**
   * True if it is blocked at the next change, and so wants those states first, as `FeedPage.ahead`.
   */
  readonly retriesFirst?: boolean | undefined;
  /** Shortens the wait for a change, in ms. */
  readonly waitMs?: number | undefined;
}

/**
 * A page of the feed: the next changes, and then listed sessions as of the last of those changes.
 */
export interface FeedPage {
  readonly changes: readonly HistoryRow[];
  /** The next sessions of the listing. */
  readonly records: readonly (readonly [key: string, record: Uint8Array])[];
  /** The sessions that are delivered again. */
  readonly current?: readonly CurrentSession[] | undefined;
  /** Retried sessions that go before the changes, although they are as of a later position. */
  readonly ahead?:
    | { readonly position: number; readonly sessions: readonly CurrentSession[] }
    | undefined;
  /** A key that an operator wants set aside. */
  readonly toSetAside?: string | undefined;
  /** The id of an operator's request to retry a change that has kept crashing its process. */
  readonly toUnpark?: string | undefined;
  readonly cursor: FeedCursor;
}

/** The state of a history. */
export interface HistoryStatus {
  /** 0 if no history is kept. */
  readonly retentionMs: number;
  /** The estimated size of one copy of the changes. */
  readonly bytes?: number | undefined;
  readonly consumers: readonly ConsumerStatus[];
}

/** What shortening a history removes. */
export interface HistoryTrim {
  /** The estimated size of one copy of the removed changes. */
  readonly bytes: number;
  /** The consumers that have not handled them, and so start again with a listing. */
  readonly consumers: readonly string[];
}

/** The requests, by name. For those of a consumer, null means that it must start again. */
export interface HistoryRequests extends ConsumerRequests, ErasureRequests {
  /** Starts the history, or changes its retention. */
  keepHistory(input: { retentionMs: number }): void;
  dropHistory(input: null): void;
  /** Removes the changes that were made before a time, in ms since the epoch. */
  trimHistory(input: { before: number; dryRun: boolean }): HistoryTrim;
  historyStatus(input: null): HistoryStatus;
  /** Returns the newest changes of a key that are below a position. */
  history(
    input: { key: string; below: number; limit: number },
  ): { changes: HistoryRow[]; next?: number | undefined };
  /** Undoes the changes with the id `target` among the next ones. */
  undo(
    input: { id: string; target: string; after: number; dryRun: boolean },
  ): UndoCounts & { next?: number | undefined };
  /** Sets a session to its state after the change at a position, or with `before`, before it. */
  revert(
    input: { id: string; key: string; position: number; before: boolean },
  ): Pick<UndoReport, "unknownTimers">;

  /** Takes a consumer over. With `listing`, it starts from the beginning. */
  claimConsumer(input: ConsumerClaim & { listing?: string | undefined }): ConsumerProgress | null;
  /** Stores a consumer's progress. Returns false if it must start again. */
  acknowledge(input: ConsumerClaim & ConsumerProgress): boolean;
  /** Like `acknowledge`, and returns the next page. It is a long poll of a few seconds. */
  readChanges(
    input: ConsumerClaim & ConsumerProgress & PageRequest,
  ): FeedPage | null;
  /** Gives what a consumer has parked one more attempt. Returns false if nothing is parked. */
  retryConsumer(input: { name: string }): boolean;
  dropConsumer(input: { name: string }): void;
}

/** The requests that go to a host. */
export interface HistoryHostRequests {
  /** Deletes the file that holds room for shortening a history. */
  releaseBallast(input: null): void;
}

/** The shards of a type, for requests about its history. */
export type HistoryShards =
  & SessionShards
  & ShardAsker<HistoryRequests>
  & HostAsker<HistoryHostRequests>;
