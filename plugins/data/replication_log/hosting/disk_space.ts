/**
 * Decides when low disk space stops a shard from growing.
 *
 * Each host keeps a _reserve_ of free space. A host is _short_ while its free space is below that
 * reserve, and reports so in its pings.
 */
import type { HealthReport } from "../../../../core/mod.ts";
import { type Disk, isNearReserve, megabytes } from "../../../shared/storage/disk_reserve.ts";
import type { LogContext } from "./context.ts";
import type { HostStates } from "./host_states.ts";
import { spansMachines } from "../placement/machines.ts";
import type { Shard } from "../shard/shard.ts";

/**
 * Returns why a shard must refuse more data, if it must.
 *
 * One full disk must not stop the cluster. So a shard may grow as long as it could commit without
 * the copies on short hosts, and losing those would not leave all its copies on one machine.
 */
export function diskShortage(
  log: LogContext,
  states: HostStates,
  shard: Shard,
): string | undefined {
  if (!shard.record?.members.some((it) => isDiskShort(log, it.node))) return undefined;
  const { config } = log.dependencies;
  const nodes = shard.record.members.map((it) => it.node);
  const short = nodes.filter((it) => isDiskShort(log, it));
  const roomy = nodes.filter((it) => !short.includes(it));
  const datacenters = new Set(
    log.records.hosts.filter((it) => roomy.includes(it.node)).map((it) => it.datacenter),
  );
  // A host whose disk goes on filling deletes its copy, which must leave two.
  const required = Math.max(2, config.minCopies);
  const canCommit = roomy.length >= required && datacenters.size >= config.minDatacenters;
  const wouldLoseSecondMachine = !spansMachines(log.records.hosts, roomy) &&
    isSecondMachine(log, states, short);
  if (canCommit && !wouldLoseSecondMachine) return undefined;
  return `free disk space is below the reserve on ${short.map((it) => `"${it}"`).join(", ")}`;
}

/** True if all hosts with room share one machine, and one of the `short` hosts is on another. */
export function isSecondMachine(
  log: LogContext,
  states: HostStates,
  short: readonly string[],
): boolean {
  const { hosts } = log.records;
  const roomy = hostsWithRoom(log, states);
  return !spansMachines(hosts, roomy) && spansMachines(hosts, [...roomy, ...short]);
}

/** Returns the hosts that are up, and whose free space is above their reserve. */
export function hostsWithRoom(log: LogContext, states: HostStates): string[] {
  const { self } = log.dependencies;
  const nowMs = log.host.now();
  const stateOf = (node: string) => node === self.node ? log.state : states.stateOf(node, nowMs);
  const nodes = log.records.hosts.map((it) => it.node);
  return nodes.filter((it) => !isDiskShort(log, it) && stateOf(it) === "up");
}

/** True if a host's free space is below its reserve, and the log is stored on disk. */
export function isDiskShort({ dependencies }: LogContext, node: string): boolean {
  const { storage, monitor, self } = dependencies;
  if (storage === undefined) return false;
  return node === self.node ? monitor.isOwnDiskShort : monitor.isDiskShort(node);
}

/**
 * Reports degraded health below twice the reserve. Deploys stay allowed, as one may be the remedy.
 */
export function diskHealth(disk: Disk | undefined): HealthReport {
  if (!isNearReserve(disk)) return { status: "healthy" };
  const freeBytes = disk?.freeBytes?.() ?? 0;
  const reserveBytes = disk?.reserveBytes?.() ?? 0;
  const relation = freeBytes < reserveBytes ? "below" : "close to";
  const reason = `free disk space (${megabytes(freeBytes)}) is ${relation} the reserve of ` +
    `${megabytes(reserveBytes)}, at which data stops growing; delete data, or add space or hosts`;
  return { status: "degraded", reason, allowsDeploy: true };
}
