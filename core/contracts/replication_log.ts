/**
 * The replication log: a sharded primary-backup log with in-sync copies.
 *
 * Each shard has one primary, which appends entries, and backups, which store them. An entry is
 * committed once every in-sync copy has it, and each copy then applies it to its own state. The
 * coordination store records who holds a shard; the entries do not pass through it.
 */
import { type Capability, capability } from "../kernel/plugin.ts";

/** The limits of a replication log. */
export const logLimits = {
  /** The maximum number of shards of one log. */
  shards: 1024,
  /** The maximum size of one entry or snapshot chunk, in bytes. */
  entryBytes: 4 * 1024 * 1024,
  /** The maximum size of a shard's uncommitted entries, in bytes. */
  pendingBytes: 8 * 1024 * 1024,
} as const;

/** The coordination table that holds the placement of shards. Each key starts with `<log>/`. */
export const shardsTable = "mycnet.shards";

/** The settings that all hosts of a log share. */
export interface LogDefinition {
  /** The cluster-wide name, in the form of a service name. The `serve` policy applies to it. */
  readonly name: string;
  /** The number of shards. It is fixed when the log is created. Default 32. */
  readonly shards?: number | undefined;
  /**
   * Places each key by its part before the first slash, so that `acme/1` and `acme/2` share a shard.
   * It cannot change once the shards exist. Default false.
   */
  readonly partitioned?: boolean | undefined;
  /** Where a copy must have an entry before it is committed. Default `"disk"`. */
  readonly durability?: "disk" | "memory" | undefined;
  /**
   * What a shard does when all its in-sync copies report that their data is gone: `"fail"` (the
   * default) until an operator accepts the loss, or start again `"empty"`.
   */
  readonly ifLost?: "fail" | "empty" | undefined;
  /** The version of this host's code, for `requestNewerHost`. Hosts may differ. Default 0. */
  readonly version?: number | undefined;
  /**
   * Set it if no epoch of this log leaves the cluster. The restore of a backup then neither raises
   * the epochs nor ends the terms. Default false.
   */
  readonly keepsEpochs?: boolean | undefined;
}

/**
 * The state that one copy of a shard builds from committed entries. The log never calls two of
 * `checkpoint`, `clear` and `load` at once, but `apply` may run during a checkpoint.
 */
export interface ShardState {
  /** The sequence number of the state found at start-up: that of its last checkpoint, or 0. */
  readonly sequence: number;
  /**
   * Applies a committed entry. Sequence numbers rise, but may skip. Do not modify `entry`.
   * If this throws, the node gives up its copies of the log and reports the error in its health.
   */
  apply(entry: Uint8Array, sequence: number): void;
  /**
   * Returns a promise if an entry must wait, as for memory. The log asks again once that has
   * settled, or earlier. It does not ask a state that leads.
   */
  delayApply?(entry: Uint8Array): Promise<unknown> | undefined;
  /**
   * Durably stores the state together with its sequence number, in one atomic step. Entries up to
   * that number are then removed from the journal. It is not called for a memory-only log.
   */
  checkpoint(sequence: number): void | Promise<void>;
  /**
   * Returns the state in chunks, for a new copy. That copy then applies all entries committed since
   * this call, so the chunks may include later changes only if applying those twice is harmless.
   * @param advance declares that the chunks, with those still to come, have all entries that are
   * applied by now. The copy then starts after those, and the log need not keep them in memory.
   */
  snapshot(advance?: () => void): Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
  /** Returns true while writes wait for a snapshot to be sent. Health then names its receiver. */
  isThrottled?(): boolean;
  /** Deletes the state, before a snapshot is loaded or when the shard has moved away. */
  clear(): void | Promise<void>;
  /** Adds a chunk of another copy's snapshot. A checkpoint follows the last one. */
  load(chunk: Uint8Array): void | Promise<void>;
  /** Called when this copy has become the primary and has applied all earlier entries. */
  lead?(primary: ShardPrimary): void;
  /**
   * Asked repeatedly before a planned move. Return true to go on as the primary while slow work
   * finishes: for at most 5 minutes, or in a drain until its timeout.
   */
  postponeMove?(move: PendingMove): boolean;
  /**
   * Called, perhaps repeatedly, when a draining node keeps the shard because work in the cluster
   * needs it. Resume whatever was held back since `postponeMove`.
   */
  cancelMove?(): void;
  /**
   * Called before a planned move of the primary. Stop taking new work, and resolve when the work in
   * progress has been appended. The primary's signal aborts afterwards, within 2 s at most.
   */
  quiesce?(): Promise<void>;
}

/** A planned move of a shard's primary that has not started yet. */
export interface PendingMove {
  /** True in a drain or a stop, while work waits for the move, and shortly before it is forced. */
  readonly isUrgent: boolean;
  /** How long work that needs a newer host has waited for the move, in ms, if any does. */
  readonly awaitedMs?: number | undefined;
  /** Has the log ask again now, instead of at its next tick. */
  retry(): void;
}

/** This node's term as the primary of a shard. */
export interface ShardPrimary {
  /** The shard's number. */
  readonly shard: number;
  /** The node that was the primary before, unless it was this one, and whether it handed over. */
  readonly previous?: { readonly node: string; readonly planned: boolean } | undefined;
  /** The epoch of this term, a fencing token. It rises with every start of a primary. */
  readonly epoch: number;
  /** The id of the shard's history. It changes only when the shard has lost data. */
  readonly lineage: number;
  /**
   * The revision at which the coordination store was last recovered, or 0. It may rise during the
   * term. The shard may have gone back to an older copy of its disks before that, unnoticed.
   */
  readonly recovery: number;
  /** Aborts when the term ends. Discard whatever depends on uncommitted entries then. */
  readonly signal: AbortSignal;
  /**
   * Appends a non-empty entry and returns its sequence number. Do not modify `entry` afterwards.
   * @throws `lease_lost` if the term has ended; `too_large`; `overloaded` if too much is
   * uncommitted; `unavailable` if the disk is full or the shard has too few copies. Nothing was
   * appended in any of these cases.
   */
  append(entry: Uint8Array): number;
  /**
   * Reserves room in an entry that is encoded only when the log needs it, so that many changes can
   * share it. The log calls `encode` once for all reservations since its last call, unless the term
   * ends first. `committed` waits for reserved entries too.
   * @returns false if the change is too large to share an entry; `append` it instead.
   * @throws as `append`.
   */
  reserve(bytes: number, encode: (sequence: number) => Uint8Array): boolean;
  /**
   * Resolves once all entries appended so far are committed and applied, and every in-sync backup
   * has confirmed this term since the call. Await it, or `confirmed`, before every answer. Calls in
   * one turn of the event loop share one promise, and promises settle in order.
   * @throws `lease_lost` if the term ends first. The next primary may still commit the entries.
   */
  committed(): Promise<void>;
  /**
   * Takes the place of `committed` after a read of applied state. It waits for no entry and no disk,
   * only for the backups to confirm this term.
   * @returns undefined if a read lease makes that unnecessary.
   * @throws `lease_lost` if the term ends first.
   */
  confirmed(): Promise<void> | undefined;
  /**
   * Keeps this node from applying later entries until disposed, so that nothing can depend on them.
   * They are still replicated. Only one hold may exist at a time.
   */
  hold(): Disposable;
  /**
   * Asks to move the shard to a host with a higher `version`, for work that this one cannot do.
   * @returns false if there is no such host.
   */
  requestNewerHost(): boolean;
  /**
   * Returns why the state should not grow for now: too few copies have more free space than their
   * disk's reserve. The log still takes entries, so that data can be deleted.
   */
  diskShortage(): string | undefined;
}

/** A log that this node hosts. Disposing of it hands the node's shards over to other hosts. */
export interface HostedLog extends AsyncDisposable {
  /**
   * Returns this node's term as a shard's primary. Undefined if it is not the primary, or is handing
   * the shard over.
   */
  primary(shard: number): ShardPrimary | undefined;
  /** Returns why this node cannot host yet or a shard cannot answer, or else undefined. */
  notReady(): string | undefined;
  /** Returns the fault or mistake that keeps this node from hosting, if there is one. */
  hostingProblem(): string | undefined;
}

/** The locations of a log's primaries, kept up to date by a watch on the coordination store. */
export interface LogRoutes {
  /** The number of shards, or undefined while this node does not know the log. */
  readonly shards: number | undefined;
  /** The nodes that are recorded as hosts. Some may be down. */
  readonly hosts?: readonly { readonly node: string }[];
  /** Returns the shard of a key, or undefined while this node does not know the log. */
  shardOf(key: string): number | undefined;
  /** See `LogDefinition.partitioned`. It is known together with `shards`. */
  readonly partitioned?: boolean | undefined;
  /** Returns the id of the node that is recorded as a shard's primary. It may have failed. */
  owner(shard: number): string | undefined;
  /** Returns the recorded term of a shard's primary. */
  term(shard: number): Pick<ShardPrimary, "epoch" | "lineage"> | undefined;
  /** Returns true if all in-sync copies of a shard report that their data is gone. */
  isLost(shard: number): boolean;
  /** Describes where a shard's copies are and what may be wrong with them, for error messages. */
  describe(shard: number | undefined): string;
  /** Calls the listener after each change of the log's placement, until disposed. */
  onChange(listener: () => void): Disposable;
}

/** One copy of a shard. */
export interface CopyStatus {
  /** The id of the node that holds it. */
  readonly node: string;
  /** `catching up` is not in sync yet. `lost` was in sync, but its node no longer has the data. */
  readonly role: "primary" | "backup" | "catching up" | "lost";
  /** The number of entries that it is behind the primary. Only the primary's node reports it. */
  readonly lag?: number | undefined;
}

/** One shard, as this node sees it. */
export interface ShardStatus {
  /** The shard's number. */
  readonly shard: number;
  /** The epoch of its primary. */
  readonly epoch: number;
  /** Its copies, the primary first. */
  readonly copies: readonly CopyStatus[];
  /** The last committed sequence number, if this node is the primary. */
  readonly committed?: number | undefined;
  /** Why the shard does not answer, if this node knows a reason. */
  readonly problem?: string | undefined;
}

/** One log, as this node sees it. */
export interface LogStatus {
  /** The log's name. */
  readonly name: string;
  /** Where its entries are stored. */
  readonly durability: "disk" | "memory";
  /** See `LogDefinition.partitioned`. */
  readonly partitioned?: boolean | undefined;
  /** Set if it has been resharded: a number that rises each time. */
  readonly generation?: number;
  /** Set while a node is resharding it: the layout that it will have, and the id of that node. */
  readonly resharding?: {
    readonly shards: number;
    readonly partitioned: boolean;
    readonly node: string;
  };
  /** The ids of the nodes that host it. */
  readonly hosts: readonly string[];
  /** Its shards, in order. */
  readonly shards: readonly ShardStatus[];
  /** What would spread it better over its hosts, such as more shards. Absent if nothing would. */
  readonly advice?: readonly string[];
}

/** Hosts replication logs and locates their shards. */
export interface ReplicationLog {
  /**
   * Offers this node as a host of a log's shards until disposed.
   * @param open returns the state of a shard. It is called once for each shard, also for those that
   * this node holds no copy of yet, and again if the log turns out to have been dropped. The
   * generation is 0 until the first drop; store the states of different generations apart.
   * @throws `duplicate_handler` if this node already hosts the log; `invalid_argument`;
   * `permission_denied` if the policy does not let this node serve the name.
   */
  host(
    definition: LogDefinition,
    open: (shard: number, generation?: number) => ShardState | Promise<ShardState>,
  ): HostedLog;
  /** False if this node leaves durable logs to the nodes with persistent storage. */
  readonly isPersistent: boolean;
  /** Returns true if this node hosts a log. */
  hosts(name: string): boolean;
  /** Returns the locations of a log's primaries. It works on any node. */
  routes(name: string): LogRoutes;
  /** Lists all logs of the cluster. @throws `no_quorum`. */
  status(): Promise<readonly LogStatus[]>;
  /**
   * Gives up the in-sync copies of shards that have none left that answers. Each such shard resumes
   * from the most recent copy on a running host, or empty. Acknowledged entries may be lost.
   * @param shard one shard. Default: all that have no copy left.
   * @returns the numbers of the shards that were given up.
   * @throws `not_found`; `permission_denied` unless this is a full node; `no_quorum`.
   */
  acceptLoss(name: string, shard?: number): Promise<readonly number[]>;
  /**
   * Deletes a log that no running node hosts. Each node deletes its copies when it learns of that.
   * Hosting the name again starts an empty log, which may have other settings.
   * @throws `conflict` while it is hosted; `not_found`; `permission_denied` unless
   * this is a full node; `no_quorum`, after which it may or may not have been dropped.
   */
  drop(name: string): Promise<void>;
  /**
   * Calls `erase` before this node deletes the journal of a dropped log, until disposed. It must
   * durably delete the states of all generations before the given one, and of the later ones that
   * are `cancelled`. Only the resharding of a session type leaves such.
   */
  onDropped(
    erase: (log: string, generation: number, cancelled?: readonly number[]) => Promise<void>,
  ): Disposable;
}

/** The capability token of {@linkcode ReplicationLog}. */
export const replicationLog: Capability<ReplicationLog> = capability("mycnet.replication_log");
