/** A primary, as the requests about a history see it. */
import type { SessionPrimary } from "../primary/session_runner.ts";
import type { ShardHandlers } from "../../shards/primary/feature.ts";
import type { HistoryRequests } from "./requests.ts";
import type { ShardConsumers } from "./shard_consumers.ts";
import type { ShardHistory } from "./shard_history.ts";

/** A primary with its history. */
export interface HistoryPrimary extends SessionPrimary {
  readonly history: ShardHistory;
  readonly consumers: ShardConsumers;
}

/** The handlers of some requests. */
export type HistoryHandlers<Names extends keyof HistoryRequests> = ShardHandlers<
  HistoryPrimary,
  Pick<HistoryRequests, Names>
>;
