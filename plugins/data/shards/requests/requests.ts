/**
 * The inputs and answers of the requests that the runtime sends to shards. Each method of the
 * interfaces below is one request. A request is sent again after a failover, so all are idempotent.
 */
import type { Coordination, SessionLayout } from "../../../../core/mod.ts";
import type { PackedBlock, ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import type { Cut } from "../store/mod.ts";

/** The lock that a backup or restore holds. Its fencing token is the id of that run. */
export const backupLock = "mycnet.backups";

/** Checks whether a backup or restore still holds the lock. @throws `no_quorum`. */
export async function isRunning(engine: Coordination, run: number): Promise<boolean> {
  const { entries } = await engine.read(`lock/${backupLock}`, { limit: 1 });
  return entries[0]?.created === run;
}

/** The part of a listing that one shard is asked for. */
export interface PageQuery {
  /** Only the keys that start with `prefix` and follow `after` are listed. */
  readonly prefix: string;
  readonly after: string;
  /** The number of sessions to look at. */
  readonly limit: number;
  readonly maxBytes: number;
  /** `migrated` converts older states to the host's `stateVersion`, if that is the caller's. */
  readonly states: "none" | "stored" | "migrated";
  /** The caller's version. Default: the host's. */
  readonly stateVersion?: number;
  /** Returns only due, failing and parked timers, and only the sessions that have one. */
  readonly hasLateTimer: boolean;
  /**
   * True for a listing's first page, which waits for prepared transactions: they may have been
   * answered already.
   */
  readonly isFirst: boolean;
  /** True to list the expired sessions too, which a deletion may be able to remove sooner. */
  readonly withExpired?: boolean;
  /** True if a host of the type validates the states, and shows them to no program. */
  readonly isSchemaCheck?: boolean;
}

/** A timer, without its input. */
export type ListedTimer = readonly [
  name: string,
  due: number,
  method: string,
  failures: number,
  isParked?: boolean,
];

/** A session in a listing. */
export type ListedSession = readonly [
  key: string,
  bytes: number,
  changedAt: number,
  timers: readonly ListedTimer[],
  stateVersion: number,
  state?: Uint8Array,
];

/** Sessions in key order. */
export interface Page {
  readonly sessions: readonly ListedSession[];
  /** The last key that was looked at. Undefined at the end. */
  readonly next?: string | undefined;
}

/** The request by which a listing asks a host for several shards. */
export interface ListingRequests {
  /**
   * Takes a query for each named shard. If the answer grows too large, the later pages are left
   * out.
   */
  listShards(input: { queries: readonly PageQuery[] }): Page[];
}

/** What one host of a type reports of itself. */
export interface HostFacts {
  /** The highest `stateVersion` that it can read. */
  readonly stateVersion: number;
  /** Identifies its state schema. The type of an engine has none. */
  readonly digest?: string;
  /** True if it has found a stored state that does not match that schema. */
  readonly hasMismatch?: boolean;
  /** The free space of its disk in bytes, if that is known. */
  readonly freeBytes: number | undefined;
  /** The part of the free space that data must not grow into. */
  readonly reserveBytes?: number | undefined;
  /** The number of shards that it leads and that no restore or repair keeps closed. */
  readonly openShards: number;
  /** The layout in its definition. */
  readonly definedLayout: SessionLayout;
  readonly declaresHistory?: boolean;
  /** Its `expireAfter` in ms and its `expireFrom`, if it declares them. */
  readonly expiry?: {
    readonly afterMs: number;
    readonly from: "lastCall" | "lastChange" | "creation";
  };
  /** The signatures of the indexes that it declares. */
  readonly indexes?: readonly string[];
}

/** What a shard has lost in its last accepted loss. */
export interface LossReport {
  /** `empty` if nothing was left to repair. `none` if its history did not start with a repair. */
  readonly state: "none" | "repairing" | "repaired" | "empty";
  /** One line for each lost thing that has a name, with the consequence. */
  readonly lost: readonly string[];
  /** True if there are too many lines to list. */
  readonly hasMore: boolean;
}

/** A shard's report, or the `reason` why it is unknown. */
export interface ShardLoss extends Omit<LossReport, "state"> {
  readonly shard: number;
  readonly state: LossReport["state"] | "unknown";
  readonly reason?: string;
}

/** The requests that read records. */
export interface RecordReads {
  isEmpty(input: null): boolean;
  /** True if the rows are those of a `ShardEngine`. */
  hasEngine(input: null): boolean;
  /** Counts sessions, or adds up the size of all rows. */
  total(input: { of: "sessions" | "bytes" }): number;
  countPartition(input: { partition: string }): number;
  list(input: PageQuery): Page;
  get(input: { key: string }): SessionImage | null;
}

/** The requests of a backup. */
export interface BackupRequests {
  /**
   * Starts a cut, and holds back all later changes. Returns the ids of the transactions that the
   * cut has as prepared or decided.
   */
  hold(input: Cut & { holdMs: number }): { prepared: string[]; decided: string[]; epoch?: number };
  /** Like `hold`, but writes nothing, and also returns its term. */
  holdInMemory(input: Cut & { holdMs: number }): ReturnType<this["hold"]>;
  /** True if the shard can commit a change within a few seconds. */
  takesWrites(input: null): boolean;
  /** Ends the hold. It fails unless the hold was unbroken and the cut is committed. */
  release(input: Cut): void;
  /** Reads the next block of a cut, which includes the `committed` prepared transactions. */
  read(input: Cut & { after: string; committed: string[] }): PackedBlock & { next?: string };
  /** Frees the old rows that the cut has saved. */
  endCut(input: Cut): void;
}

/** The requests of a restore. `run` is its lock's fencing token. See backups/shard_restore.ts. */
export interface RestoreRequests {
  /** Stops serving, and waits for running handlers and transactions. */
  close(input: { run: number }): void;
  /** Reads the states of some keys with a prefix, also while the shard is closed. */
  scan(
    input: { prefix: string; after: string },
  ): { rows: [string, Uint8Array][]; next?: string | undefined };
  /** Deletes some of a closed shard, except messages to `keptReceivers`. True once all is gone. */
  clear(input: { run: number; keptReceivers?: readonly string[] }): boolean;
  /** Adds a block of the backup to a shard that has been cleared. */
  load(input: { run: number; sessions: SessionImage[]; results: ResultImage[] }): void;
  /** Serves again. An absent field leaves that setting as it is. */
  open(input: { run: number; isPaused?: boolean; lastEvent?: number }): void;
  /** Ends the pause in which `open` has left the shard. */
  unpause(input: null): void;
}

/** The requests about single sessions, which the sessions plugin answers. */
export interface SessionRequests {
  /** Replaces or deletes a session, once for each `id`. Returns true if it existed. */
  replace(
    input: {
      id: string;
      key: string;
      image?: SessionImage;
      results?: readonly ResultImage[];
      overwrite: boolean;
      eraseHistory?: boolean;
    },
  ): boolean;
  /** Makes a session's parked timers run again, and returns their names. */
  retryTimers(input: { key: string }): string[];
}

/** All requests of `TypeShards`. */
export interface ShardRequests
  extends RecordReads, BackupRequests, RestoreRequests, SessionRequests {
  lossReport(input: null): LossReport;
}
