/** The input and output types of the Raft machine. */
import type { RaftConfig } from "./config.ts";
import type { LogPosition, RaftEntry, RaftSnapshot } from "./entry.ts";
import type { RaftMessage, SnapshotPiece } from "./messages.ts";

/** A member's term and vote. They must be durable, or it could vote twice in a term. */
export interface RaftBallot {
  /** The current term. */
  readonly term: number;
  /** The member it voted for in that term; 0 for none. */
  readonly vote: number;
}

/** A member's persisted state at startup. */
export interface RaftStored {
  /** The last persisted term and vote. */
  readonly ballot: RaftBallot;
  /**
   * The latest complete snapshot. For a new log: index 0, term 0 and the initial members, or no
   * members when joining an existing group.
   */
  readonly snapshot: RaftSnapshot;
  /** The log, without gaps. It may overlap the snapshot. */
  readonly entries: readonly RaftEntry[];
  /**
   * An earlier value of the machine's `committed`. Without it, a restarted member notices a
   * contradiction only in its snapshot. It is ignored if the log does not have that position.
   */
  readonly committed?: RaftCommitted | undefined;
}

/** The last position that a member knows to be committed. */
export interface RaftCommitted extends LogPosition {
  /**
   * Set once a leader's log has differed from the committed entries, at or before this index. A
   * majority has then lost writes. The member keeps its log, and ignores all messages.
   */
  readonly contradictedAt?: number;
}

/** Options for creating a Raft machine. */
export interface RaftOptions {
  /**
   * The member id: a random integer from 1 to 2^53-1, generated with the log. A member whose log
   * was lost or cleared must use a new id, or it violates Raft's safety.
   */
  readonly id: number;
  /** The persisted state. */
  readonly stored: RaftStored;
  /** Returns a number in [0, 1), to randomize election timeouts. */
  random(): number;
  /** Overrides of the default configuration. */
  readonly config?: Partial<RaftConfig>;
}

/** A member's Raft role. */
export type RaftRole = "follower" | "precandidate" | "candidate" | "leader";

/**
 * Why a command was rejected. It had no effect. When to retry:
 *
 * - `not_leader`: now, at `leader`.
 * - `busy`: after in-flight commands complete.
 * - `too_large`: never; it exceeds the entry size limit.
 * - `changing`: after the current membership change.
 * - `behind`: after the member has caught up.
 * - `transferring`: shortly, at the next leader.
 */
export type RaftRefusal =
  | "not_leader"
  | "busy"
  | "too_large"
  | "changing"
  | "behind"
  | "transferring";

/**
 * State to persist, in field order and one write after another. A crash may leave any prefix.
 * Several writes may share one sync; then call `handlePersisted` for the last only.
 */
export interface RaftWrite {
  /** Pass this to `handlePersisted`. */
  readonly sequence: number;
  /** Replaces the stored term and vote. */
  readonly ballot?: RaftBallot;
  /** Chunks of an incoming snapshot. Offset 0 starts a new one. */
  readonly pieces: readonly SnapshotPiece[];
  /**
   * Set when the chunks are complete. They atomically replace the stored snapshot and the whole
   * log.
   */
  readonly snapshot?: RaftSnapshot;
  /** Entries that overwrite the stored log from the first one's index on. */
  readonly entries: readonly RaftEntry[];
}

/** A request to read a chunk of the local snapshot and pass it to `sendPiece`. */
export interface PieceRequest {
  /** The member that needs the chunk. */
  readonly to: number;
  /**
   * The index of the snapshot in transfer; 0 for none. If it is gone, send the latest from offset
   * 0.
   */
  readonly index: number;
  /** The chunk's byte offset. */
  readonly offset: number;
}

/** The outcome of a ReadIndex request. */
export interface ReadOutcome {
  /** The ticket that `read` returned. */
  readonly ticket: number;
  /**
   * If true, read the state after applying this output's `committed`. If false, leadership was
   * lost: retry at the next leader.
   */
  readonly granted: boolean;
}

/** A member's replication progress, as the leader sees it. */
export interface RaftProgress {
  /** The member id. */
  readonly id: number;
  /** The highest log index known to be durable on the member. */
  readonly matchIndex: number;
  /** The time of last contact. */
  readonly heardMs: number;
  /** True if it is responsive and nearly up to date, so it can be promoted to voter. */
  readonly isCaughtUp: boolean;
}

/** Work for the driver, like etcd/raft's Ready. Absent and empty fields need no action. */
export interface RaftOutput {
  /**
   * Messages to send now, without waiting for writes. A reply may be addressed to an unknown
   * member: send it to the node that the request came from.
   */
  readonly messages: readonly RaftMessage[];
  /** State to persist and then report to `handlePersisted`. */
  readonly write?: RaftWrite;
  /** A stored snapshot to restore the state machine from, before applying `committed`. */
  readonly snapshot?: RaftSnapshot;
  /**
   * Committed entries to apply in order. They are the same on every member, and durable locally.
   */
  readonly committed: readonly RaftEntry[];
  /** Reads that were granted or rejected. */
  readonly reads: readonly ReadOutcome[];
  /** Snapshot chunks that other members need. */
  readonly pieces: readonly PieceRequest[];
}
