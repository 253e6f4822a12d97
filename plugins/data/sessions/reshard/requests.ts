/**
 * The requests that a resharding sends to the primaries of the old and the new shards, in the order
 * of its steps. Each is idempotent. The folder's README explains the steps.
 */
import type { ShardAsker, TypeShards } from "../../shards/requests/type_shards.ts";
import type { Inheritance } from "../../shards/term/term_part.ts";

/** Identifies a resharding by the generation number of its new shards. */
export interface OfPlan {
  readonly plan: number;
}

/** A row as it is sent. */
export type SentRow = readonly [key: string, value: Uint8Array, due: number];

/** What a frozen shard passes on besides its rows. */
export interface FrozenShard {
  /** Small values that features pass on by name, such as the floor of event numbers. */
  readonly inheritance: Inheritance;
  /** The results by which retries are answered, from `ReceiptTable.save`. */
  readonly receipts: readonly Uint8Array[];
  readonly keepsHistory: boolean;
}

/** What each new shard gets of all old ones, besides its rows. */
export interface MergedShards {
  /** For each name in the old shards' `inheritance`, its distinct values. */
  readonly left: Readonly<Record<string, readonly unknown[]>>;
  readonly receipts: readonly Uint8Array[];
}

/** The requests. */
export interface ReshardRequests {
  /** @throws `conflict` if the shard could not be frozen now. */
  checkReshardable(input: null): { keepsHistory: boolean; receiptBytes: number };
  /** Stops an old shard's calls and timers. It opens by itself if the plan is cancelled. */
  closeForPlan(input: OfPlan): void;
  /** Names the work that a closed shard still waits for, if any. */
  drain(input: OfPlan): { waitsFor?: string };
  /** Ends all changes of a closed shard, or says what it still waits for. */
  freeze(input: OfPlan): FrozenShard | { waitsFor: string };
  /** Returns a page of a frozen shard's records, events and stored results. */
  readRows(input: OfPlan & { after: string }): { rows: SentRow[]; next?: string | undefined };
  /** Gives a new shard what the old ones pass on besides their rows. */
  inherit(input: OfPlan & MergedShards): void;
  /** Stores rows in a new shard. */
  loadRows(input: OfPlan & { rows: readonly SentRow[] }): void;
  /**
   * Returns the lineage of a frozen or loading shard, which changes if the shard loses its data.
   */
  lineageInPlan(input: OfPlan): number;
  /** Answers once the shard serves. False while a feature derives its rows again. */
  isRebuilt(input: null): boolean;
}

/** The shards of a type, with these requests. */
export type ReshardShards = TypeShards & ShardAsker<ReshardRequests>;
