/** The responses of `GET /api/v1/failovers` and `GET /api/v1/cluster/sessions`. */
import type { FailoverRecord, HeldKind, LogStatus } from "../../../core/mod.ts";

/** Work that no node has taken over yet. */
export interface PendingWork {
  readonly kind: HeldKind;
  readonly name: string;
}

/** A record with the present state of its node. */
export interface FailoverStatus extends FailoverRecord {
  /** True if this is the node's latest failure, and the node is still down. */
  readonly isDown: boolean;
  /** The work that the node still holds. At most 1,024 items are listed. */
  readonly pending: readonly PendingWork[];
}

/** The recent failovers, newest first. */
export interface FailoversView {
  readonly failovers: readonly FailoverStatus[];
  /** The views that could not be searched for pending work. */
  readonly unread: readonly string[];
}

/** A frequently called session. */
export interface HotSession {
  readonly key: string;
  readonly node: string;
  readonly callsPerSecond: number;
}

/** A session type or other log, merged from the views of its hosts. */
export interface ClusterLog extends LogStatus {
  /** False for other logs, and for a type of which no host is running. */
  readonly isSessionType: boolean;
  /** The number of sessions in memory, on primaries and backups. */
  readonly sessionsInMemory: number;
  /** The most frequently called keys first. */
  readonly hotKeys: readonly HotSession[];
}

/** The session types and other logs of the cluster. */
export interface ClusterSessions {
  readonly logs: readonly ClusterLog[];
  /** The hosts that did not answer. */
  readonly silent: readonly { readonly node: string; readonly reason: string }[];
}
