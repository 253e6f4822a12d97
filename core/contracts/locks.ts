/** Distributed locks, leader elections and fencing, on top of any coordination engine. */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { Coordination, TableComparison } from "./coordination.ts";

/** Options of `node.lock`. */
export interface LockOptions {
  /**
   * How long to wait for the lock: `"5s"`, or milliseconds; 0 only tries once. Default: until the
   * signal aborts. A value above 0 also shortens the 10 s consensus timeout, to a minimum of 2 s.
   */
  readonly wait?: number | string | undefined;
  /** Cancels the wait. It does not release a lock that is already held. */
  readonly signal?: AbortSignal | undefined;
}

/** A distributed lock, held by this node until it is disposed of or its lease may have expired. */
export interface Lock extends AsyncDisposable {
  /** The lock name. */
  readonly name: string;
  /** A fencing token, higher than that of every previous holder. */
  readonly epoch: number;
  /** True while the lock is certain to be held, checked against this node's clock on each read. */
  readonly held: boolean;
  /**
   * Fencing options for calls and messages, e.g. `pay(sum, lock.fence)`. A server that has seen a
   * later holder rejects them with `lease_lost`, even if this node believes it holds the lock.
   */
  readonly fence: Fence;
  /** A comparison that is true while the lock is held. Use it to guard a transaction. */
  readonly record: Required<TableComparison>;
  /** Aborts when the lock is released, or as soon as another node could hold it. */
  readonly signal: AbortSignal;
  /** Releases the lock. Resolves once the next waiter can acquire it. */
  release(): Promise<void>;
}

/** The fencing options that tie a call or message to a lock. */
export interface Fence {
  /** The name of the lock's table. */
  readonly affinity: string;
  /** The lock's epoch (fencing token). */
  readonly fencingEpoch: number;
}

/** The leadership context passed to the callback of `node.elect`. */
export interface Leadership {
  /** Aborts as soon as another node could be elected, or this one withdraws. Stop work then. */
  readonly signal: AbortSignal;
  /** A fencing token, higher than that of every previous leader. */
  readonly epoch: number;
  /** The fencing options to pass to calls and messages made as leader. See `Lock.fence`. */
  readonly fence: Fence;
}

/** Participation in a leader election. Disposing waits up to 5 s for the callback to end. */
export interface Candidacy extends AsyncDisposable {
  /** True while this node is the leader. */
  readonly elected: boolean;
}

/** The fencing options of an incoming call or message, if it has any. */
export type FenceFields = { readonly [K in keyof Fence]: Fence[K] | undefined } & {
  /** True for a message without a reply. Its sender may have released the lock since. */
  readonly isOneWay?: boolean;
};

/** The node that takes part in a lock, an election or a cron job. */
export interface Contender {
  /** The coordination engine that holds the lock or job. */
  readonly engine: Coordination;
  /** The node's id. */
  readonly owner: string;
  /** Returns true once the node takes no new work. */
  readonly drains: () => boolean;
}

/** Implements `node.lock` and `node.elect`. */
export interface Locks {
  /** See `Node.lock`. */
  lock(contender: Contender, name: string, options: LockOptions): Promise<Lock>;
  /** See `Node.elect`. */
  elect(contender: Contender, name: string, run: (leadership: Leadership) => unknown): Candidacy;
  /**
   * Checks a fencing token before its work starts.
   * @returns a promise if the work has to wait for the check.
   * @throws `lease_lost`, also through the promise, if the lock has had a later holder.
   */
  admit(fields: FenceFields): Promise<void> | undefined;
}

/** The capability token of {@linkcode Locks}. */
export const locks: Capability<Locks> = capability("mycnet.locks");
