/** The progress of a shard's copy, as its primary reports it. */

/** A copy of a shard that a primary is sending. */
export interface Transfer {
  readonly log: string;
  readonly shard: number;
  /** The receiver's node id. */
  readonly to: string;
  readonly sentBytes: number;
  /** True if several attempts have failed, and the current one has come no further. */
  readonly isFailing: boolean;
}
