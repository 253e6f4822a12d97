/** The history of a session type: its audit trail, undo and change feed. */
import type { SessionQueryOptions } from "./session_queries.ts";

/** What has changed a session. */
export interface ChangeCause {
  /** The kind of work. */
  readonly kind: "call" | "transaction" | "timer" | "expiry" | "operator" | "undo" | "migration";
  /** The method, the operator's command, or the id of what was undone. */
  readonly name?: string | undefined;
  /** The id of the request, transaction or bulk operation, which `undo` takes. */
  readonly id?: string | undefined;
  /** The gateway's client, the admin token or the calling node. */
  readonly by?: string | undefined;
}

/** One change of a session's state. */
export interface HistoryEntry<State> {
  /** The entry's number, which rises with each change of the session. */
  readonly position: number;
  /** When the change was made. */
  readonly time: Date;
  /** What has made it. */
  readonly cause: ChangeCause;
  /** The previous state. Undefined if the session was new, or if its history was erased. */
  readonly before: State | undefined;
  /** The new state. Undefined if the session was deleted. */
  readonly after: State | undefined;
  /**
   * Set if `migrate` cannot convert `before` or `after`. That state is then as it was stored, and
   * this gives its `stateVersion`.
   */
  readonly unconverted?: {
    readonly before?: number | undefined;
    readonly after?: number | undefined;
  };
}

/** The result of an undo. Its lists name the first 1,000 sessions. */
export interface UndoReport {
  /** The id of the undo itself, which can be undone too. */
  readonly id: string;
  /** The number of sessions that have their earlier state again. */
  readonly undone: number;
  /** The number of sessions that needed no change, for example after an earlier undo. */
  readonly unchanged: number;
  /** The number of sessions that have changed since, and were left alone. */
  readonly skipped: number;
  /** The keys of those sessions. */
  readonly skippedKeys: readonly string[];
  /** The number of sessions that were busy, or whose earlier state was refused. */
  readonly failed: number;
  /** The keys of those sessions, with the reasons. */
  readonly failures: readonly { readonly key: string; readonly reason: string }[];
  /** The number of timers that deleted sessions have got back. */
  readonly restoredTimers: number;
  /** How many of those timers were overdue. They run at once. */
  readonly overdueTimers: number;
  /** The number of sessions that may lack timers, because their deletions have not recorded them. */
  readonly unknownTimers: number;
  /** True if the operation is so old that some of its changes may have expired. Those stay. */
  readonly mayBeIncomplete: boolean;
}

/** Options of {@linkcode SessionHistory.undo}. */
export interface UndoOptions extends SessionQueryOptions {
  /** Reports what would be undone, and changes nothing. */
  readonly dryRun?: boolean | undefined;
  /** Called with the totals so far, every few seconds. */
  readonly onProgress?: ((report: UndoReport) => void) | undefined;
}

/** Options of {@linkcode SessionHistory.revert}. */
export interface RevertOptions extends SessionQueryOptions {
  /** Sets the state from before the entry, instead of the state after it. */
  readonly before?: boolean | undefined;
}

/** The history of a type that is defined with `history`. */
export interface SessionHistory<State = unknown> {
  /** Streams the changes of one session, newest first. */
  history(key: string, options?: SessionQueryOptions): AsyncIterableIterator<HistoryEntry<State>>;
  /**
   * Takes back a bulk operation, request or transaction in the sessions that have not changed since.
   * @throws `not_found` if the history has no change with that id.
   */
  undo(id: string, options?: UndoOptions): Promise<UndoReport>;
  /**
   * Sets a session to its state at an entry of its history.
   * @throws `not_found` if the session has no entry at that position.
   */
  revert(key: string, position: number, options?: RevertOptions): Promise<void>;
}

/** A session as a consumer of the change feed gets it. */
export interface SessionChange<State> {
  /** The session's key. */
  readonly key: string;
  /** Its new state. Undefined if it was deleted. */
  readonly state: State | undefined;
  /** When it was changed. */
  readonly time: Date;
  /** What has changed it. Undefined for a session that is listed, or delivered again as it is now. */
  readonly cause: ChangeCause | undefined;
  /** The number of its shard. */
  readonly shard: number;
  /** Within one listing and shard, a change with a lower position than an earlier one is a repeat. */
  readonly position: number;
}

/** The context of a consumer's callbacks. */
export interface FollowContext {
  /** The id of the listing that the feed has started with. It changes when the feed starts again. */
  readonly listing: string;
  /** True if this node has begun the listing, and false if it has taken over from another. */
  readonly isFromStart: boolean;
  /** A fencing token, higher than that of every node that has run this consumer before. */
  readonly epoch: number;
  /** Aborts when this node stops running the consumer. The current batch is then repeated. */
  readonly signal: AbortSignal;
  /** Starts again with a new listing, for a consumer that has lost its copy. */
  restart(): void;
  /**
   * Lets the feed go past a key of this batch that the handler cannot take. Health reports the key,
   * and the handler gets its current state again later, until it succeeds. `onListed` may name any
   * key that it cannot remove.
   * @param cause the error or text that operators see.
   * @throws `too_large` beyond 100 keys of a shard.
   */
  setAside(key: string, cause: unknown): void;
  /**
   * Returns an id that no other cluster has, not even one that was restored from this one's backup.
   * @internal
   */
  clusterId(): Promise<string>;
  /**
   * Returns what a copy must hold of this listing: the number of handled changes of each shard that
   * has answered, whether `onListed` has returned, and the keys that are set aside.
   * @internal
   */
  handled(): {
    readonly counts: readonly number[];
    readonly isListed: boolean;
    readonly setAside: readonly string[];
  };
}

/** Handles a batch of changes. If it throws, it gets them again in smaller batches. */
export type ChangeHandler<State> = (
  changes: readonly SessionChange<State>[],
  context: FollowContext,
) => unknown;

/** Options of `node.follow`. */
export interface FollowOptions {
  /** Called when a listing has delivered every session. Remove what came from earlier listings. */
  readonly onListed?: ((context: FollowContext) => unknown) | undefined;
  /**
   * Called instead of `onListed` on a node that takes over after the listing.
   * @internal
   */
  readonly onResumed?: ((context: FollowContext) => unknown) | undefined;
  /** How long a batch or `onListed` may take before it is retried with a new epoch. Default: `"30m"`. */
  readonly timeout?: SessionQueryOptions["timeout"];
}

/**
 * A named reader of a change feed.
 * @internal
 */
export interface Consumer extends FollowOptions {
  /** The name under which its positions are stored. */
  readonly name: string;
  /** Handles its changes. */
  readonly handler: ChangeHandler<unknown>;
}
