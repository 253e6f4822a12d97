/** What is left of a log's copies. A restore asks for it before it gives any of them up. */
import type { ReplicationLog } from "../../../core/mod.ts";

/** What is left of one shard. It is lost if both lists are empty. */
export interface ShardCopies {
  readonly shard: number;
  /** The nodes that have shown an in-sync copy. */
  readonly holders: readonly string[];
  /** The nodes that may have the latest copy, but have not answered, and are not known to be lost. */
  readonly awaited: readonly string[];
  /** True if it has one holder, and still counts on a copy on a lost node. */
  readonly isLastCopy: boolean;
}

/** The built-in replication log. */
export interface SurveyedLog extends ReplicationLog {
  /**
   * Asks the hosts of a log for their copies. Shards without a record are left out.
   * @param lostNodes the nodes that an operator has named as lost, besides the removed ones.
   * @throws `not_found`; `conflict` if one of those nodes is running.
   */
  surveyCopies(name: string, lostNodes: readonly string[]): Promise<ShardCopies[]>;
  /** True if a host of a log is likely to return with its program. This node must host the log too. */
  expectsBack(name: string, node: string): Promise<boolean>;
  /** Lets shards go on from their most recent running copy, without their other members. */
  continueFromSurvivors(name: string, shards: readonly number[]): Promise<void>;
}
