/** Finds what an operator should change so that a log's shards spread well over its hosts. */
import type { ShardHost } from "@mycnet/protocols/replication";
import { logLimits } from "../../../../core/mod.ts";
import { describeLayout } from "../../../shared/shards/layout.ts";
import type { LogRecords } from "../records/records.ts";
import type { CompleteDefinition } from "./context.ts";

/** Up to this many hosts are needed for redundancy alone, so they may outnumber the shards. */
const redundantHosts = 3;
/** With this many shards per host, the hosts' shares differ by at most a quarter. */
const shardsPerHost = 4;

/**
 * Returns advice for a log's status. None of it is a fault.
 * @param definition this node's definition of the log, if it hosts it.
 */
export function placementAdvice(records: LogRecords, definition?: CompleteDefinition): string[] {
  const outdated = definition && outdatedDefinition(records, definition);
  return [tooFewShards(records), outdated, missingLabel(records.hosts)]
    .filter((it) => it !== undefined);
}

function tooFewShards({ name, hosts, shards = Infinity }: LogRecords): string | undefined {
  if (hosts.length <= Math.max(shards, redundantHosts)) return undefined;
  const enough = Math.min(logLimits.shards, shardsPerHost * hosts.length);
  // The runtime's own types cannot be resharded.
  const remedy = name.startsWith("mycnet.")
    ? `move its data to a new name with shards: ${enough}`
    : `run \`mycnet sessions reshard ${name} --shards ${enough}\` (only for a session type or a table)`;
  return `"${name}" has too few shards: only ${shards} of its ${hosts.length} hosts can own one; ` +
    `to use all, ${remedy}, or else host it on fewer nodes`;
}

function outdatedDefinition(
  { name, layout }: LogRecords,
  definition: CompleteDefinition,
): string | undefined {
  if (layout === undefined || describeLayout(layout) === describeLayout(definition)) {
    return undefined;
  }
  return `"${name}" was resharded to ${describeLayout(layout)}, but its definition says ` +
    `${describeLayout(definition)}; that is ignored here, but a new cluster would use it`;
}

function missingLabel(hosts: readonly ShardHost[]): string | undefined {
  const datacenters = Map.groupBy(hosts, (it) => it.datacenter).values();
  return missingAmong(hosts, "datacenter") ??
    datacenters.map((it) => missingAmong(it, "rack")).find((it) => it !== undefined);
}

function missingAmong(
  hosts: readonly ShardHost[],
  label: "datacenter" | "rack",
): string | undefined {
  const nodes = hosts.filter((it) => it[label] === undefined).map((it) => it.node).sort();
  if (nodes.length === 0 || nodes.length === hosts.length) return undefined;
  const more = nodes.length > 1 ? ` and ${nodes.length - 1} more` : "";
  return `node.${label} is missing on "${nodes[0]}"${more}; set it on all hosts`;
}
