/**
 * The record that names a memory's primary and backup. It is changed only by compare-and-set.
 *
 * A primary releases output only after the recorded backup has acknowledged the checkpoint that
 * produced it, and records a backup only once that has all checkpoints. If the two lose contact,
 * each tries to remove the other from the record, and only one succeeds. A backup stops
 * acknowledging before it is promoted. So the recorded replicas have the state behind all released
 * output, without relying on clocks.
 *
 * Each function returns the record to write, or undefined if no write is needed. They are
 * idempotent, so a change with an unknown outcome can be retried.
 */

/**
 * Identifies a replica. Each gets a new id, so a node that lost its memory is a different replica.
 */
export interface ReplicaName {
  /** The node that hosts it. */
  readonly node: string;
  /** The replica id. */
  readonly id: string;
  /** True if the node is not expected back once it is gone. */
  readonly ephemeral?: boolean | undefined;
}

/** The primary and backup of a replicated memory. */
export interface MemoryRoles {
  /** The epoch, which increases with each change of primary. */
  readonly epoch: number;
  /** The replica that may write. */
  readonly primary: ReplicaName;
  /** The replica that may be promoted. */
  readonly backup?: ReplicaName | undefined;
}

/** Returns the roles after the primary `self` replaces or removes its backup. */
export function withBackup<R extends MemoryRoles>(
  record: R,
  self: string,
  backup: ReplicaName | undefined,
): R | undefined {
  if (record.primary.id !== self || record.backup?.id === backup?.id) return undefined;
  return { ...record, backup };
}

/**
 * Returns the roles after the backup `successor` is promoted.
 * @param swap true to make the old primary the backup.
 */
export function promoteBackup<R extends MemoryRoles>(
  record: R,
  successor: string,
  swap = false,
): R | undefined {
  const { epoch, primary, backup } = record;
  if (backup?.id !== successor) return undefined;
  return { ...record, epoch: epoch + 1, primary: backup, backup: swap ? primary : undefined };
}
