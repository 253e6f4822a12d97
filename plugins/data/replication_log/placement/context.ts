/** The types that the placement of all shards of a log shares. */
import type { Host, LogDefinition } from "../../../../core/mod.ts";
import type { LogRecords } from "../records/records.ts";
import type { Replicator } from "../replication/replicator.ts";
import type { Shard } from "../shard/shard.ts";

/** A log's definition with its defaults. */
export type CompleteDefinition =
  & { readonly [K in keyof LogDefinition]-?: NonNullable<LogDefinition[K]> }
  & { readonly gathers: boolean };

/** A change of a shard's placement. It resolves with false if it lost a race. */
export type PlacementChange = () => Promise<boolean>;

/**
 * Returns for how long a shard's consecutive steps have waited for the same thing, in ms. `what`
 * names that thing. The time starts again after a step that waits for nothing, or for something else.
 */
export type WaitTimer = (what: string) => number;

/** The parts of a hosted log that placement uses. */
export interface PlacementContext {
  readonly host: Host;
  readonly definition: CompleteDefinition;
  readonly records: LogRecords;
  readonly replicator: Replicator;
  /** True while this node declines shards for a while (a _hold-down_), and its disk is nearly full. */
  readonly isOutOfRoom: boolean;
  /** Aborts when this node stops hosting the log. */
  readonly signal: AbortSignal;
  /** Set during a drain: the time at which shards move, even if they still have work. */
  readonly moveByMs: number | undefined;
  /** Set during a leave that may still be cancelled: how long work may delay a move, in ms. */
  readonly handoverWorkMs: number | undefined;
  /** How long a new log should wait for further hosts to register, in ms. */
  readonly awaitHostsMs: number;
  /** The shards of all logs that this node hosts. */
  readonly hostedShards: number;
  /** The `leaderTurn` for a new record of shard 0, if one host should lead all shards. */
  readonly newLeaderTurn: number | undefined;
  /** True if this node leads all shards, and should share them with the other hosts for good. */
  readonly shouldSpread: boolean;
  /** True if this node's copy of a shard is among those that are filling its disk. */
  hasGrown(shard: Shard): boolean;
  /** True if a host has certainly stopped hosting the log. Mere silence does not count. */
  hasEnded(node: string): boolean;
  /** True if a host is not expected back: it was removed, is ephemeral and gone, or has unhosted the log. */
  isRetired(node: string): boolean;
  /** Returns the `version` with which a running host hosts the log. */
  versionOf(node: string): number;
  /** Schedules a placement step. */
  planLater(shard?: Shard): void;
  /**
   * Notes that a shard has dropped this node's wanted copy, or is likely to. Repeats start a
   * hold-down.
   */
  noteDroppedCopy(): void;
  /** Logs a change that failed, and returns false as the result of that change. */
  logFailedChange(error: unknown): false;
}
