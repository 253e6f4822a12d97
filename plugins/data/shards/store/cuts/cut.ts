/** Identifies a _cut_: the point in time as of which a backup reads all shards. */

/** One attempt of a backup to fix its point in time. */
export interface Cut {
  /** The fencing token of the backup's lock. */
  readonly run: number;
  readonly attempt: number;
}
