/** What the primaries of the old and the new shards do for a resharding. Each request can be repeated. */
import type { ShardAsker, TypeShards } from "../../shards/requests/type_shards.ts";
import type { Inheritance } from "../../shards/term/term_part.ts";

/** Names a plan by its generation. */
export interface OfPlan {
  readonly plan: number;
}

/** A row as it is sent. */
export type SentRow = readonly [key: string, value: Uint8Array, due: number];

/** What a frozen shard passes on besides its rows. */
export interface FrozenShard {
  readonly inheritance: Inheritance;
  /** The results by which retries are answered, from `ReceiptTable.save`. */
  readonly receipts: readonly Uint8Array[];
  readonly keepsHistory: boolean;
}

/** What each new shard gets of all old ones, besides its rows. */
export interface MergedShards {
  /** The distinct values of each name of their inheritances. */
  readonly left: Readonly<Record<string, readonly unknown[]>>;
  readonly receipts: readonly Uint8Array[];
}

/** The requests. */
export interface ReshardRequests {
  /** @throws `conflict` if the shard could not be frozen now. */
  checkReshardable(input: null): { keepsHistory: boolean; receiptBytes: number };
  /** Stops an old shard's calls and timers. It opens by itself if the plan is cancelled. */
  closeForPlan(input: OfPlan): void;
  /** Says what a closed shard still waits for. Its handlers may call the other shards. */
  drain(input: OfPlan): { waitsFor?: string };
  /** Ends all changes of a closed shard, or says what it still waits for. */
  freeze(input: OfPlan): FrozenShard | { waitsFor: string };
  readRows(input: OfPlan & { after: string }): { rows: SentRow[]; next?: string | undefined };
  inherit(input: OfPlan & MergedShards): void;
  loadRows(input: OfPlan & { rows: readonly SentRow[] }): void;
  /** Returns the lineage of a shard that is frozen or loading for the plan. A loss changes it. */
  lineageInPlan(input: OfPlan): number;
  /** Answers once the shard serves. False while a feature derives its rows again. */
  isRebuilt(input: null): boolean;
}

/** The shards of a type, with these requests. */
export type ReshardShards = TypeShards & ShardAsker<ReshardRequests>;
