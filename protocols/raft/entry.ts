/** The types of Raft log entries and snapshots. */
import type { RaftMembership } from "./membership.ts";

/** A log position. Index and term identify the same entry in every log (Log Matching). */
export interface LogPosition {
  /** The log index, from 1; 0 is before the first entry. */
  readonly index: number;
  /** The term of the leader that made the entry; 0 before the first. */
  readonly term: number;
}

/**
 * The entry type: a state machine `command`, a `membership` change, or the `empty` no-op that
 * starts a leader's term.
 */
export type RaftEntryKind = "command" | "membership" | "empty";

/** One entry of the log. */
export interface RaftEntry extends LogPosition {
  /** The entry type. */
  readonly kind: RaftEntryKind;
  /** An opaque command, or a membership encoded by `encodeMembership`. Not copied. */
  readonly payload: Uint8Array;
}

/** The metadata of a snapshot, which replaces all entries up to its position. */
export interface RaftSnapshot extends LogPosition {
  /** The membership at that position. Store it with the state. */
  readonly membership: RaftMembership;
}
