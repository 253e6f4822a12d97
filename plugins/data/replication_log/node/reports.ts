/**
 * Health, holdings, metrics and admin routes of a node's replication logs.
 *
 * A _holding_ is something that a restart or a leave of this node has to wait for. Its `obstacle`
 * says why the wait makes no progress, and its `blocker` why the node cannot leave at all. The
 * facts come from each shard's placer.
 *
 * A degraded report also says what it means for a deploy: `blocksDeploy` if this node defines a log
 * differently than it was created, `allowsDeploy` if the problem is no reason to stop one, and
 * otherwise neither.
 */
import { isRunning } from "@mycnet/protocols/replication";
import { z } from "zod";
import type {
  Absence,
  HealthReport,
  Holding,
  MetricFamily,
  MetricSample,
} from "../../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { LogHost } from "../hosting/hosted_log.ts";
import type { ShardPlacer } from "../placement/placer.ts";
import type { Transfer } from "../replication/transfer.ts";
import type { LogConfig } from "../settings/config.ts";
import type { Logs } from "./logs.ts";

const path = "/api/v1/shards";
const lossSchema = z.strictObject({
  name: z.string().min(1).max(63),
  shard: z.int().min(0).optional(),
});

/** The most shards or nodes that one reason lists. */
const maxListed = 32;
/** The most reasons in one health report, and the most logs in the warning about single copies. */
const maxReasons = 8;
/** How long a shard may wait to be created before health names it, in ms. */
const creationMs = 20_000;

/**
 * Degraded while a log cannot be stored here, or has a shard that is down, slowed or short of
 * copies.
 */
export function logHealth(logs: Logs, { copies }: LogConfig): HealthReport {
  const faults = [...logs.serving].flatMap(([name, log]) => problemsOf(name, log));
  const warnings = copies > 1 && !logs.isOnlyNode ? singleCopyProblem(logs) : [];
  const reasons = [...faults, ...warnings];
  for (const name of logs.unhosted) {
    reasons.push(
      `"${name}" has shards out of service, because this node no longer hosts it; ` +
        `host it again, or delete its data with \`mycnet sessions drop ${name}\``,
    );
  }
  if (reasons.length === 0) return { status: "healthy" };
  const more = reasons.length > maxReasons ? [`and ${reasons.length - maxReasons} more`] : [];
  const reason = [...reasons.slice(0, maxReasons), ...more].join("; ");
  const hosted = [...logs.serving.values()];
  const blocksDeploy = hosted.some((it) => it.hasOtherDefinition);
  const outage = hosted.some(hasOutage) && { refusesWrites: true };
  if (blocksDeploy) return { status: "degraded", reason, blocksDeploy, ...outage };
  // A single copy does not stop a deploy, whose next node may bring a new type its second copy.
  const hasOnlyWarnings = reasons.length === warnings.length;
  if (hasOnlyWarnings) return { status: "degraded", reason, allowsDeploy: true };
  return { status: "degraded", reason, ...outage };
}

/** True if a shard that exists is out of service, and no failover is about to end that. */
function hasOutage(log: LogHost): boolean {
  if (log.problem === undefined) return log.placers.some((it) => it.health.isOutage);
  // This node cannot assess its shards now, so it checks whether any member's host still serves.
  const { self, monitor } = log.dependencies;
  const serves = (node: string): boolean =>
    node !== self.node && isRunning(monitor.stateOf(node, log.id, log.host.now()));
  return log.placers.some(({ shard }) =>
    log.records.get(shard.number)?.members.every((it) => it.lost || !serves(it.node))
  );
}

/** Reports the logs that take no more data. Deploys stay allowed, as one may be the remedy. */
export function growthHealth(logs: Logs): HealthReport {
  const reasons = [...logs.serving].flatMap(([name, { placers, replicator }]) => {
    const shortages = placers.flatMap(({ shard }) => replicator.diskShortage(shard) ?? []);
    if (shortages.length === 0) return [];
    return `"${name}" takes no more data in ${countShards(shortages.length)}: ${shortages[0]}`;
  });
  if (reasons.length === 0) return { status: "healthy" };
  const reason = reasons.slice(0, maxReasons).join("; ");
  return { status: "degraded", reason, allowsDeploy: true, refusesWrites: true };
}

/** Returns a sentence for each kind of problem that a log has on this node. */
function problemsOf(name: string, log: LogHost): string[] {
  if (log.problem !== undefined) return [`this node cannot host "${name}": ${log.problem}`];
  if (log.lacksRecords) {
    return [`this node cannot serve any shard of "${name}": the Raft group has not answered`];
  }
  const overdueMs = log.host.now() - creationMs;
  // A shard without a record is reported only once its creation is overdue.
  const known = log.placers.filter(({ shard, health }) =>
    shard.record !== undefined || (health.unplacedSinceMs ?? Infinity) <= overdueMs
  );
  const stuck = known.filter((it) => it.health.problem !== undefined);
  const working = known.filter((it) => it.health.problem === undefined);
  const problems: string[] = [];
  if (log.holdDownReason !== undefined) {
    problems.push(`this node leaves "${name}" to the other hosts for now: ${log.holdDownReason}`);
  }
  // First, because the remedies below assume that a host is down.
  const hostsWithoutLog = stuck.length > 0 ? log.hostsWithoutLog : [];
  if (hostsWithoutLog.length > 0) {
    const nodes = hostsWithoutLog.slice(0, maxListed).map((it) => `"${it}"`).join(", ");
    problems.push(
      `some nodes answer but do not host "${name}"; check their health first: ${nodes}`,
    );
  }
  return [
    ...problems,
    ...shardsWith("problem", "out of service", name, stuck),
    ...shardsWith("lastingSlowdown", "slowed by a lagging copy", name, working),
    ...shardsWith("lastingLack", "short of copies", name, working),
  ];
}

/** Returns a sentence about the shards that have a finding, or none if no shard has it. */
function shardsWith(
  finding: "problem" | "lastingSlowdown" | "lastingLack",
  state: string,
  name: string,
  placers: readonly ShardPlacer[],
): string[] {
  const affected = placers.filter((it) => it.health[finding] !== undefined);
  if (affected.length === 0) return [];
  const numbers = affected.map((it) => it.shard.number);
  const list = numbers.slice(0, maxListed).join(", ") + (numbers.length > maxListed ? ", ..." : "");
  const total = countShards(numbers.length);
  const why = affected[0].health[finding];
  return [`"${name}" has ${total} ${state} (${list}); shard ${numbers[0]}: ${why}`];
}

/** Returns one warning for all logs with single copies, since on a lone host each log has them. */
function singleCopyProblem(logs: Logs): string[] {
  const names: string[] = [];
  let shards = 0;
  for (const [name, log] of logs.serving) {
    const single = countSingleCopies(log);
    if (single > 0) names.push(`"${name}"`);
    shards += single;
  }
  if (names.length === 0) return [];
  const total = countShards(shards);
  if (names.length === 1) {
    return [`${names[0]} has only one copy of ${total}; in production, host it on more nodes`];
  }
  const more = names.length > maxReasons ? ` and ${names.length - maxReasons} more` : "";
  const list = names.slice(0, maxReasons).join(", ") + more;
  return [
    `this node has only one copy of ${total} (${list}); in production, host them on more nodes`,
  ];
}

/** Counts the shards that this node leads alone, unless the log reports a graver lack. */
function countSingleCopies(log: LogHost): number {
  if (log.problem !== undefined || log.lacksRecords) return 0;
  const working = log.placers.filter((it) => it.shard.record && it.health.problem === undefined);
  if (working.some((it) => it.health.lastingLack !== undefined)) return 0;
  return working.filter(({ shard }) => shard.leader && shard.record!.members.length === 1).length;
}

function isUnavailable(log: LogHost, { shard, health }: ShardPlacer): boolean {
  if (log.problem === undefined) return log.lacksRecords || health.problem !== undefined;
  // This node cannot assess its shards now. It counts those that no other host could report.
  const members = log.records.get(shard.number)?.members ?? [];
  return members.every((it) => it.lost || it.node === log.replicator.self);
}

function countShards(shards: number): string {
  return shards === 1 ? "1 shard" : `${shards} shards`;
}

/** Lists the logs that an absence of this node would pause, or leave short of a copy. */
export function logHoldings(logs: Logs, absence: Absence): Holding[] {
  // A short absence is a restart, after which the copies return. Otherwise they must move.
  if (absence === "short") {
    return [...logs.serving].flatMap(([name, log]) => restartHoldings(name, log));
  }
  const retired = logs.retained.map((name) => ({
    name: `shards of "${name}"`,
    blocker: `it has shards of "${name}", which cannot move because it no longer hosts that; ` +
      `host it again, or delete its data with \`mycnet sessions drop ${name}\``,
  }));
  return [...hostedHoldings(logs), ...retired];
}

/**
 * A restart waits until the copies are in sync, and until each shard can commit without this one.
 */
function restartHoldings(name: string, log: LogHost): Holding[] {
  if (log.isCatchingUp || log.awaitsReplacement) {
    return [{
      name: `shards of "${name}"`,
      waitingFor: `to bring the copies of "${name}" in sync`,
    }];
  }
  if (log.state === undefined) return []; // No shard answers from this node's copies.
  const needed = log.placers.filter((it) => it.dependence !== undefined);
  return Array.from(Map.groupBy(needed, (it) => it.redundancy), ([redundancy, placers]) => {
    const shards = `${countShards(placers.length)} of "${name}"`;
    return {
      name: shards,
      redundancy,
      waitingFor: `to get a spare copy of ${shards} on another host`,
    };
  });
}

/** A leave waits until no shard's record counts on this node's copy. */
function hostedHoldings(logs: Logs): Holding[] {
  return [...logs.serving].filter(([, log]) => log.heldShards > 0).map(([name, log]) => {
    const transfers = logs.transfers.of(name);
    return {
      name: `${countShards(log.heldShards)} of "${name}"${progressOf(transfers)}`,
      obstacle: obstacleOf(name, log) ?? failureOf(transfers),
      blocker: blockerOf(name, log),
    };
  });
}

function progressOf(transfers: readonly Transfer[]): string {
  const sentMiB = Math.floor(transfers.reduce((sum, it) => sum + it.sentBytes, 0) / 2 ** 20);
  return sentMiB === 0 ? "" : ` (${sentMiB} MiB sent)`;
}

function failureOf(transfers: readonly Transfer[]): string | undefined {
  const failing = transfers.find((it) => it.isFailing);
  if (failing === undefined) return undefined;
  const { log, shard, to } = failing;
  return `copying shard ${shard} of "${log}" to "${to}" keeps failing; see the logs of its hosts`;
}

function blockerOf(name: string, { dependentShards }: LogHost): string | undefined {
  if (dependentShards === 0) return undefined;
  return `${countShards(dependentShards)} of "${name}" would have too few copies to answer; ` +
    "host it on another node, or lower plugins.replication-log.minCopies " +
    "(or minDatacenters) on all hosts";
}

function obstacleOf(name: string, log: LogHost): string | undefined {
  const isStuck = log.problem !== undefined || log.placers.some((it) => isUnavailable(log, it));
  return isStuck ? problemsOf(name, log).join("; ") : undefined;
}

/** The metrics of each hosted log. */
export function logFamilies(logs: Logs): MetricFamily[] {
  const gauge = (
    name: string,
    help: string,
    value: (log: LogHost) => number,
  ): MetricFamily => ({
    name: `mycnet_shards_${name}`,
    help,
    type: "gauge",
    read: () => [...logs.serving].map(([log, it]) => ({ labels: { log }, value: value(it) })),
  });
  const led = (log: LogHost) => log.placers.filter((it) => it.shard.leader !== undefined);
  return [
    gauge("primary", "Shards of which this node is the primary.", (log) => led(log).length),
    gauge(
      "under_replicated",
      "Shards of this primary with fewer in-sync copies than their running hosts could hold.",
      (log) => led(log).filter((it) => it.isShort).length,
    ),
    gauge(
      "short_of_copies",
      "Shards with fewer running in-sync copies than they have had or could have.",
      (log) => log.placers.filter((it) => it.health.lacksCopies).length,
    ),
    gauge(
      "uncommitted_entries",
      "Entries of this primary that not all in-sync copies have acknowledged yet.",
      (log) => led(log).reduce((sum, { shard: { copy } }) => sum + copy.log.last - copy.commit, 0),
    ),
  ];
}

/** The admin routes. */
export function logRoutes(logs: Logs) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists the shards of all session types and replication logs.",
      view: "shards",
      handler: async () => ({ logs: await logs.status() }),
    }),
    typedRoute("POST", `${path}/accept-loss`, {
      summary: "Restarts shards whose in-sync copies are all gone. Data may be lost.",
      body: lossSchema,
      handler: async ({ body }) => ({ shards: await logs.acceptLoss(body.name, body.shard) }),
    }),
  ]);
}

/** Counts the shards of each hosted log that do not answer. */
export function unavailableShards(logs: Logs): MetricSample[] {
  return Array.from(logs.serving, ([name, log]) => ({
    labels: { log: name },
    value: log.placers.filter((it) => isUnavailable(log, it)).length,
  }));
}
