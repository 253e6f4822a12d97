/**
 * Coordination: strongly consistent, fault-tolerant state for the cluster.
 *
 * An engine stores tables of small records. Locks, elections, cron jobs and stores
 * (plugins/shared/coordination) use only this interface, so they work with every engine. Reads see every
 * acknowledged write, and a retried write is applied only once.
 */
import type {
  DatacenterQuorum,
  TableChange,
  TableEntry,
  TableQuery,
  TableRange,
  Transaction,
} from "@mycnet/protocols/coordination";
import { type Topic, topic } from "../kernel/host.ts";
import { type Capability, capability } from "../kernel/plugin.ts";

export type {
  TableChange,
  TableComparison,
  TableEntry,
  TableQuery,
  TableRange,
  TableWrite,
  Transaction,
} from "@mycnet/protocols/coordination";

/** This node's lease with the Raft group. Records written as `bound` are deleted when it ends. */
export interface Lease {
  /**
   * True while the lease is certain to be valid, checked against this node's clock on each read.
   */
  readonly held: boolean;
  /** Aborts with a `lease_lost` error as soon as the lease may have expired. */
  readonly signal: AbortSignal;
}

/** The result of a transaction. */
export interface CommitResult {
  /** True if all comparisons succeeded, so the `then` branch was written. */
  readonly held: boolean;
  /** The revision of the write. */
  readonly revision: number;
  /** The lease that `bound` writes are attached to. */
  readonly lease: Lease;
}

/** A table, or a range of it, at one revision. */
export interface TableView {
  /** The revision of this snapshot. */
  readonly revision: number;
  /** The records: oldest first, unless the query asks for key order. */
  readonly entries: readonly TableEntry[];
}

/**
 * A watch event: a change, or a full snapshot (sent first, and whenever changes may have been
 * missed).
 */
export type TableChanges =
  | ({ readonly kind: "view" } & TableView)
  | ({ readonly kind: "change" } & TableChange);

/** The timeout and cancellation of a coordination request. */
export interface CoordinationOptions {
  /** The overall timeout: `"2s"`, or milliseconds. Default 10 s. */
  readonly timeout?: number | string | undefined;
  /** Cancels the wait. */
  readonly signal?: AbortSignal | undefined;
}

/** The status of the Raft group, as seen from this node. */
export interface CoordinationStatus {
  /** The leader's id, or undefined if this node knows of no leader. */
  readonly leader: string | undefined;
  /** The ids of the voters. A new voter is listed once its promotion has committed. */
  readonly voters: readonly string[];
  /** The ids of the learners, which do not vote yet. */
  readonly learners: readonly string[];
  /**
   * Failure tolerance: how many more voters can fail without losing quorum. Negative: it is lost.
   */
  readonly spare: number;
  /** Whether the quorum survives the loss of each datacenter. Absent if no voter has one. */
  readonly datacenters?: readonly DatacenterQuorum[];
  /** The Raft term, which increases with each leader change. */
  readonly term: number;
  /**
   * The id of the history since bootstrap or the last recovery, and the number of recoveries.
   * Absent if the engine does not report it.
   */
  readonly history?: { readonly id: string; readonly epoch: number };
}

/** A consensus engine: transactional tables with leases and watches. */
export interface Coordination {
  /** The instance id of the plugin. */
  readonly id: string;
  /**
   * Commits a transaction. It is applied at most once, even if it has to be resent.
   * @throws `invalid_argument`, naming the field; `no_quorum` or `lease_lost`, after which it may
   * or may not have been committed; `overloaded` if there is no capacity; `permission_denied` for
   * records of another node or of the runtime; `lock_held` for a lock's table just after a
   * recovery; `aborted`.
   */
  commit(transaction: Transaction, options?: CoordinationOptions): Promise<CommitResult>;
  /** Returns this node's lease, acquiring one if needed. @throws `no_quorum`, `aborted`. */
  lease(options?: CoordinationOptions): Promise<Lease>;
  /** Reads a table, or the part of it that a query selects. @throws `no_quorum`, `aborted`. */
  read(table: string, options?: CoordinationOptions & TableQuery): Promise<TableView>;
  /**
   * Reads all tables whose names start with one of the prefixes, at one revision. Backups need it.
   * @param onPinned is called as soon as that revision is fixed.
   * @throws `no_quorum`, `aborted`.
   */
  readTables(
    prefixes: readonly string[],
    onPinned: () => void,
    options?: CoordinationOptions,
  ): Promise<TableView>;
  /**
   * Reads the changes of a table, from the revision of one of its writes up to the present. Without
   * this method, a fenced message is stale as soon as its lock is released.
   * @returns undefined if the engine's bounded history cannot tell.
   * @throws `no_quorum`, `aborted`.
   */
  readChanges?(
    table: string,
    from: number,
    options?: CoordinationOptions,
  ): Promise<readonly TableChange[] | undefined>;
  /**
   * Makes all later revisions higher than `floor`. Existing records keep theirs. A restore needs it
   * to keep fencing tokens rising.
   * @throws `no_quorum`, `aborted`.
   */
  raiseRevision(floor: number, options?: CoordinationOptions): Promise<void>;
  /**
   * Watches a table until the signal aborts or the engine stops. Yields a snapshot, then every
   * change in order. A further snapshot means that changes were missed. Without a quorum it waits.
   * @param range limits snapshots and changes to a key or a prefix.
   */
  watch(table: string, signal: AbortSignal, range?: TableRange): AsyncIterable<TableChanges>;
  /** Returns the group's status. @throws `no_quorum` if no group member is known. */
  status(options?: CoordinationOptions): Promise<CoordinationStatus>;
}

/** The capability token of {@linkcode Coordination}. */
export const coordination: Capability<Coordination> = capability("coordination");

/** Whether this node can reach a quorum. */
export interface QuorumEvent {
  /** False if this node cannot reach a quorum. */
  readonly reached: boolean;
  /** The unreachable voters. */
  readonly missing: readonly string[];
}

/** Emitted when this node gains or loses contact with a quorum. */
export const quorumChanged: Topic<QuorumEvent> = topic("coordination.quorum");

/** Emitted with the table name when this node takes a lock, joins an election or opens a store. */
export const tableUsed: Topic<string> = topic("coordination.table_used");
