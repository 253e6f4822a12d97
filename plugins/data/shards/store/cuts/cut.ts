/** The id of a cut, which a backup sends to every shard. */

/** One attempt of a backup to fix its point in time. */
export interface Cut {
  readonly run: number;
  readonly attempt: number;
}
