/**
 * Lets one host lead all shards of a log, until that host is busy. Such a log is _gathered_.
 *
 * Three leaders split every batch of writes in three, and each part pays for its own messages,
 * fsyncs and wake-ups. One leader does that work once, but has only one event loop.
 *
 * The record of shard 0 holds the decision, so all hosts agree on it. It is created with a
 * `leaderTurn`, which chooses the leader. Its primary removes that field to _spread_ the log, and
 * nothing sets it again. Only leaders move: a log is gathered only while every host holds every
 * shard.
 */
import { canGather, maxGatheredHosts } from "@mycnet/protocols/replication";
import type { LogRecords } from "../records/records.ts";
import type { LogContext } from "./context.ts";
import type { SlowCopies } from "./slow_copies.ts";

/** The first format whose hosts rank by `leaderTurn`. Older ones would hand the shards back. */
const gatheringFormat = 11;
/** How long a leader is busy before it spreads its logs, in ms. A start or a burst is shorter. */
const spreadAfterMs = 30_000;

/** Returns the `leaderTurn` for a new record of shard 0, or undefined if the log is not gathered. */
export function newLeaderTurn(log: LogContext): number | undefined {
  const { definition, records, dependencies } = log;
  // Resharding keeps the decision of the shards that it replaces.
  if (dependencies.layout !== undefined) return records.servingLeaderTurn;
  if (!definition.gathers || records.format < gatheringFormat) return undefined;
  if (dependencies.config.copies < maxGatheredHosts) return undefined;
  return freeTurn(records, dependencies.gatheringLogs());
}

/** True if this node, as the leader of a gathered log, should spread it. */
export function shouldSpread(log: LogContext, slowCopies: SlowCopies): boolean {
  const { records, dependencies, id, host } = log;
  const { config, monitor, self } = dependencies;
  if (records.get(0)?.leaderTurn === undefined || records.owner(0) !== self.node) return false;
  if (!log.definition.gathers || config.copies < maxGatheredHosts) return true;
  if (!canGather(records.hosts)) return false;
  // A host with a slow network is found by the primaries on other hosts, so there must be some.
  if (slowCopies.areAllBackupsSlow) return true;
  if (monitor.ownBusyMs < spreadAfterMs) return false;
  return records.hosts.some(({ node }) =>
    node !== self.node && monitor.stateOf(node, id, host.now()) === "up" && !monitor.isBusy(node)
  );
}

/**
 * Returns a turn that no other log has, so that the hosts lead equally many. Different hosts may be
 * creating several logs at once. So the new logs take the free turns in the order in which the
 * program hosts them. Two logs with the same turn only share a leader.
 */
function freeTurn(own: LogRecords, logs: readonly LogRecords[]): number {
  const taken = new Set(logs.map((it) => it.get(0)?.leaderTurn));
  const newLogs = logs.filter((it) => it.get(0) === undefined);
  const free = [...logs.keys()].filter((turn) => !taken.has(turn));
  return free[newLogs.indexOf(own)];
}
