/**
 * The dependencies of a hosted log (hosted_log.ts), and the interface through which its parts use
 * it.
 */
import type { ShardHost } from "@mycnet/protocols/replication";
import type { Host, RateLimitedLogger } from "../../../../core/mod.ts";
import type { OpenState, ShardLayout } from "../../../shared/shards/layout.ts";
import type { EntryBudgets } from "../flow_control/entry_budget.ts";
import type { CopyWindows } from "../flow_control/window.ts";
import type { Channel } from "../hosts/channel.ts";
import type { HostMonitor } from "../hosts/host_monitor.ts";
import type { OwnState } from "../hosts/own_status.ts";
import type { CompleteDefinition, PlacementContext } from "../placement/context.ts";
import type { ShardPlacer } from "../placement/placer.ts";
import type { LogRecords } from "../records/records.ts";
import type { Flusher } from "../flow_control/flusher.ts";
import type { LogStorage } from "../replication/replicator.ts";
import type { LogConfig } from "../settings/config.ts";

/** The dependencies of `LogHost`. */
export interface LogHostDependencies {
  readonly host: Host;
  readonly self: ShardHost;
  readonly config: LogConfig;
  readonly definition: CompleteDefinition;
  /** Set if resharding has made this generation. The definition has its shards then. */
  readonly layout: ShardLayout | undefined;
  readonly open: OpenState;
  /** Undefined for a memory-only log. */
  readonly storage: LogStorage | undefined;
  readonly records: LogRecords;
  readonly channel: Channel;
  readonly flusher: Flusher;
  readonly budgets: EntryBudgets;
  readonly windows: CopyWindows;
  readonly monitor: HostMonitor;
  /** Set during a leave that may still be cancelled: how long work may delay a move, in ms. */
  readonly handoverWorkMs: () => number | undefined;
  /** True once this node stops in order to leave the cluster. */
  readonly isLeavingCluster: () => boolean;
  /** Starts to raise the cluster's format, which is too old for hosting shards. */
  readonly raiseFormat: () => void;
  /** True if an operator has removed a node from the cluster. */
  readonly isRemoved: (node: string) => boolean;
  /** True while this node sends or receives a new copy of any log. */
  readonly isCopying: () => boolean;
  /** Returns the number of logs that this node hosts. */
  readonly hostedLogs: () => number;
  /** Returns the records of the hosted logs that ask for one leader, in the order of hosting. */
  readonly gatheringLogs: () => readonly LogRecords[];
  /** Returns the number of shards in all logs that this node hosts. */
  readonly hostedShards: () => number;
  /**
   * Returns the generation to open, or undefined to close the log.
   * @param stored the latest generation of which this node has a journal.
   */
  readonly chooseGeneration: (stored: number) => Promise<number | undefined> | number | undefined;
  /** Called once the log is closed. It closes by itself if the records name another generation. */
  readonly closed: () => void;
}

/** A hosted log, as its parts see it. */
export interface LogContext extends PlacementContext {
  /** The name under which hosts report this generation to each other. */
  readonly id: string;
  readonly dependencies: LogHostDependencies;
  readonly logger: RateLimitedLogger;
  readonly placers: readonly ShardPlacer[];
  /** The report for the other hosts. Undefined while the log does not work here. */
  readonly state: OwnState | undefined;
  /** Tells the other hosts the state, if it has changed. */
  announce(): void;
}
