/**
 * The layout of a resharded log, and the replication log's part in changing it. It is not public.
 *
 * A log that was never resharded has no layout of its own: its definition decides.
 */
import {
  type LogDefinition,
  type LogRoutes,
  MycnetError,
  type ReplicationLog,
  type ShardState,
} from "../../../core/mod.ts";

/** The shards of a definition that names no number. */
export const defaultShards = 32;

/** How one generation of a log places its keys. */
export interface ShardLayout {
  readonly generation: number;
  readonly shards: number;
  readonly partitioned: boolean;
}

/** The generation that is being filled, and who does that. */
export interface ReshardPlan extends ShardLayout {
  readonly node: string;
  /** The fencing token of the lock that the node holds meanwhile. */
  readonly run: number;
}

/** What the coordination store says of a log's layouts. */
export interface Layouts {
  readonly layout?: ShardLayout | undefined;
  readonly plan?: ReshardPlan | undefined;
}

/** The routes of the built-in replication log. */
export interface LayoutRoutes extends LogRoutes, Layouts {
  /** The cluster's format. Until that is known, the oldest in which shards are hosted. */
  readonly format: number;
  /** Returns the nodes that have an in-sync copy of a shard. */
  copiesOf(shard: number): string[];
  /** False for a memory-only log. */
  readonly isDurable: boolean;
  /** True once a plan is known to be cancelled, or its layout to be replaced. */
  hasEnded(generation: number): boolean;
}

/** Changes the layout of logs. Each change is one compare-and-set. All throw `no_quorum`. */
export interface LayoutChanges {
  /** Reads the layouts, including every change that has been answered. */
  read(log: string): Promise<Layouts>;
  /** Has the hosts create the shards of a plan. @throws `conflict`. */
  propose(log: string, plan: Omit<ReshardPlan, "generation">): Promise<ReshardPlan>;
  /** Ends a plan, unless it has ended. Returns true if its generation is the log's layout. */
  settle(log: string, generation: number, outcome: "switch" | "cancel"): Promise<boolean>;
  /** Follows the shards of a plan until the signal aborts. */
  follow(log: string, plan: ShardLayout, signal: AbortSignal): LayoutRoutes;
}

/** A log whose host can open two generations at once. */
export interface ReshardableLog extends LogDefinition {
  /** True if its states are in the node's databases, which need a folder. */
  readonly usesDatabases?: boolean;
  /** True if one host should lead all shards until it is busy. Read when the log is created. */
  readonly gathers?: boolean;
  /** Called when the log has closed the states of a generation that is over. */
  retire?(layout: ShardLayout | undefined): Promise<void>;
}

/** Opens the state of a shard. `layout` is set if resharding has made its generation. */
export type OpenState = (
  shard: number,
  generation: number,
  layout?: ShardLayout,
) => ShardState | Promise<ShardState>;

/** Returns the layouts that some routes know. Those of another plugin know none. */
export function layoutsOf(routes: LogRoutes): Layouts {
  return routes as LogRoutes & Layouts;
}

/** Returns the cluster's format as some routes know it. Another plugin's have no older nodes. */
export function formatOf(routes: LogRoutes): number {
  return (routes as Partial<LayoutRoutes>).format ?? Infinity;
}

/** True once some routes know that a layout will not serve again. @param layout a `layoutId`. */
export function isReplaced(routes: LogRoutes, layout: number): boolean {
  if (layout === 0) return layoutsOf(routes).layout !== undefined;
  // Only the built-in log has other layouts. After a drop it has none, so no id is higher.
  return (routes as LayoutRoutes).hasEnded(layout);
}

/** Returns the number by which requests name a layout. It is 0 for that of the definition. */
export function layoutId(layout: ShardLayout | undefined): number {
  return layout?.generation ?? 0;
}

/** The built-in replication log. */
export interface LogWithLayouts extends ReplicationLog {
  readonly layouts?: LayoutChanges;
}

/** Describes a layout, as in "64 shards, partitioned". */
export function describeLayout({ shards, partitioned }: Omit<ShardLayout, "generation">): string {
  return `${shards} ${shards === 1 ? "shard" : "shards"}${partitioned ? ", partitioned" : ""}`;
}

/** Returns the key of a shard's record in the coordination store. @param layout a `layoutId`. */
export function shardKey(log: string, layout: number, shard: number): string {
  return layout === 0 ? `${log}/${shard}` : `${log}/${layout}.${shard}`;
}

/** Returns the error for a request to the shards of a layout that has been replaced. */
export function resharded(type: string): MycnetError {
  return new MycnetError("unavailable", `"${type}" has been resharded or dropped meanwhile`, {
    remedy: "Try again.",
    details: { reason: "resharded" },
  });
}

/** Adds a `layoutId` to a cursor that names a shard, whose number means nothing in another layout. */
export function cursorInLayout(layout: number, cursor: string): string {
  return layout === 0 ? cursor : `${layout}:${cursor}`;
}

/** Reverses {@linkcode cursorInLayout}. Returns undefined for a cursor of another layout. */
export function cursorOfLayout(layout: number, text: string): string | undefined {
  if (text === "") return text;
  const [, named = 0, cursor] = /^(?:(\d+):)?(.*)$/s.exec(text)!;
  return Number(named) === layout ? cursor : undefined;
}
