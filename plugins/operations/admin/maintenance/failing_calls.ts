/**
 * Finds new code that fails its calls, by comparing a restarted node with servers of the old code.
 *
 * Failures alone prove nothing: a database may be down, and the deploy may be its repair. So both
 * sides are counted over the same period, which begins just before the node restarts.
 */
import {
  controlMethod,
  type Holder,
  type MethodStatistics,
  type NodeReport,
} from "../../../../core/mod.ts";
import { failureCodes } from "../../../shared/calls/failed_calls.ts";

/** The start of the names of the runtime's own services, which no deploy changes or retires. */
export const runtimePrefix = "mycnet.";
/** The most methods in a node's report. */
export const maxMethods = 1024;
/** How many old servers of each service a node is compared with. */
const maxOldServers = 3;
/** Fewer failures stop no deploy. A caller's circuit breaker lets five through. */
const minFailures = 3;
/** Failures stop a deploy only if the old code has less than this chance of as many in a row. */
const maxChance = 0.01;

type MethodCounts = NonNullable<NodeReport["methods"]>[number];

/** Returns the `methods` of a node's report. Those with the most failures come first. */
export function countCalls(
  statistics: readonly MethodStatistics[],
  holders: Iterable<Holder>,
): MethodCounts[] | undefined {
  const ofMethods = statistics
    .filter((it) => isOfApplication(it.service) && it.method !== controlMethod)
    .map(({ service, method, calls, active, errors, failuresInARow }) => ({
      name: `${service}/${method}`,
      calls,
      active,
      failures: sum(failureCodes.map((code) => errors[code] ?? 0)),
      isFailing: failuresInARow !== undefined,
    }));
  const counts = [...ofMethods, ...[...holders].flatMap((it) => it.outcomes?.() ?? [])]
    .filter((it) => it.calls > 0)
    .sort((a, b) => b.failures - a.failures);
  return counts.length === 0 ? undefined : counts.slice(0, maxMethods);
}

/** True if most calls of one of a node's methods have failed, as after a deploy of broken code. */
export function failsCalls({ methods = [] }: NodeReport): boolean {
  return methods.some((it) => it.failures >= minFailures && it.failures > it.calls / 2);
}

/** Returns the names of a node's services, session types and queues, without the runtime's. */
export function applicationServices({ services, methods = [] }: NodeReport): string[] {
  const withCalls = methods.map((it) => it.name.split("/")[0]);
  return [...new Set([...services, ...withCalls])].filter(isOfApplication);
}

/** Chooses the nodes to compare a node with. The last of `old` keep their code the longest. */
export function chooseOldServers(node: NodeReport, old: readonly NodeReport[]): string[] {
  const served = new Map(old.map((it) => [it, new Set(applicationServices(it))]));
  const servers = applicationServices(node).flatMap((service) =>
    old.filter((it) => served.get(it)!.has(service)).slice(-maxOldServers)
  );
  return [...new Set(servers.map((it) => it.id))];
}

/** The reports of a node and of its old servers, from just before it restarted. */
export interface Baseline {
  readonly node: NodeReport;
  readonly oldServers: readonly NodeReport[];
}

/** A method that succeeds less than half as often as with the old code. */
export interface Regression {
  readonly description: string;
  /** False if the failures are so few that they may be chance. */
  readonly isCertain: boolean;
}

/**
 * Returns a regression of one of a node's methods, if it has any. A certain one comes first.
 * @param oldServers the current reports of those old servers that have not restarted since.
 */
export function findRegression(
  node: NodeReport,
  oldServers: readonly NodeReport[],
  baseline: Baseline,
): Regression | undefined {
  const found: Regression[] = [];
  for (const { name, calls, active, failures } of node.methods ?? []) {
    const oldShare = failedShareSince(baseline, oldServers, name) ??
      latestFailedShare(oldServers.length > 0 ? oldServers : [baseline.node], name);
    const leastSuccess = (1 - oldShare) / 2;
    if (1 - failures / calls >= leastSuccess) continue;
    // Failures are often quicker than successes, so the calls that still run may make up for them.
    const mayRecover = 1 - failures / (calls + active) >= leastSuccess;
    found.push({
      description: `"${node.id}" has failed ${failures} of ${calls} calls of "${name}" since its ` +
        `restart, while the old code fails ${Math.round(100 * oldShare)}% of them`,
      isCertain: !mayRecover && failures >= minFailures && oldShare ** failures < maxChance,
    });
  }
  return found.find((it) => it.isCertain) ?? found.at(0);
}

/** Returns undefined if the servers have had no call of the method since the baseline. */
function failedShareSince(
  { oldServers: earlier }: Baseline,
  servers: readonly NodeReport[],
  method: string,
): number | undefined {
  const growthOf = (field: "calls" | "failures"): number =>
    sum(servers.map((now) => {
      const before = earlier.find((it) => it.id === now.id);
      return (countsOf(now, method)?.[field] ?? 0) - (countsOf(before, method)?.[field] ?? 0);
    }));
  const calls = growthOf("calls");
  return calls > 0 ? Math.max(0, growthOf("failures")) / calls : undefined;
}

/** Estimates the share for idle servers. One whose latest call has failed is taken to fail all. */
function latestFailedShare(servers: readonly NodeReport[], method: string): number {
  const shares = servers.flatMap((it) => countsOf(it, method) ?? [])
    .map(({ calls, failures, isFailing }) => isFailing ? 1 : failures / calls);
  return shares.length === 0 ? 0 : sum(shares) / shares.length;
}

function countsOf(node: NodeReport | undefined, method: string): MethodCounts | undefined {
  return node?.methods?.find((it) => it.name === method);
}

function isOfApplication(service: string): boolean {
  return !service.startsWith(runtimePrefix);
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, it) => total + it, 0);
}
