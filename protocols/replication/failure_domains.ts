/** Decides which hosts are far enough apart to hold copies of the same shard. */

/** A node that hosts a log. */
export interface ShardHost {
  /** The node's id. */
  readonly node: string;
  /** The node's datacenter. */
  readonly datacenter?: string | undefined;
  /** The node's rack. */
  readonly rack?: string | undefined;
  /** The node's machine. */
  readonly machine?: string | undefined;
  /** True if the node is not expected back once it is gone. */
  readonly ephemeral?: boolean | undefined;
  /** Set by {@linkcode withFailureDomains}. Without it, the host could be anywhere. */
  readonly domains?: {
    /** Undefined if the host could be in any of several datacenters. */
    readonly datacenter: string | undefined;
    /** Unique among all datacenters. Undefined if the host could be in any of several racks. */
    readonly rack: string | undefined;
    /** Undefined if it is unknown. The host then counts as alone on its machine. */
    readonly machine: string | undefined;
  };
}

/**
 * Resolves the hosts' labels to failure domains. A missing label never counts as a place of its own,
 * since a single such host would get a copy of every shard.
 */
export function withFailureDomains(hosts: readonly ShardHost[]): ShardHost[] {
  const hasDatacenters = countLabels(hosts, "datacenter") > 1;
  const groups = Map.groupBy(hosts, (it) => hasDatacenters ? it.datacenter : "");
  return [...groups].flatMap(([datacenter, group]) => {
    const hasRacks = countLabels(group, "rack") > 1;
    return group.map((host) => {
      const label = hasRacks ? host.rack : "";
      const isKnown = datacenter !== undefined && label !== undefined;
      const rack = isKnown ? JSON.stringify([datacenter, label]) : undefined;
      return { ...host, domains: { datacenter, rack, machine: host.machine } };
    });
  });
}

function countLabels(hosts: readonly ShardHost[], label: "datacenter" | "rack"): number {
  return new Set(hosts.flatMap((it) => it[label] ?? [])).size;
}

/** True if a candidate is too close to a host that is already chosen. */
export type Conflict = (chosen: ShardHost, candidate: ShardHost) => boolean;

const sharesDatacenter: Conflict = (chosen, { domains }) =>
  domains?.datacenter === undefined || domains.datacenter === chosen.domains?.datacenter;

const sharesRack: Conflict = (chosen, { domains }) =>
  domains?.rack === undefined || domains.rack === chosen.domains?.rack;

/** True for the same host, and for two that are known to be on one machine. */
export const sharesMachine: Conflict = (chosen, candidate) => {
  const machine = candidate.domains?.machine;
  return machine === undefined ? chosen === candidate : machine === chosen.domains?.machine;
};

/** The conflicts whose avoidance takes a shard to a further datacenter. */
export const datacenterConflicts: readonly Conflict[] = [
  (a, b) => sharesDatacenter(a, b) || sharesMachine(a, b),
  sharesDatacenter,
];

/**
 * What placement tries to avoid, the strictest first. Nodes on one machine may have different labels,
 * so a further rack does not imply a further machine.
 */
export const conflicts: readonly Conflict[] = [
  ...datacenterConflicts,
  (a, b) => sharesRack(a, b) || sharesMachine(a, b),
  sharesMachine,
  sharesRack,
  (a, b) => a === b,
];
