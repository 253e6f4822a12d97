/** What peers report about their own health, which their links do not show. */
import type { ClusterView, FailingCheck, HealthStatus, PeerInfo } from "../../../core/mod.ts";

/** The checks that other nodes make of a node. */
const outsideChecks: ReadonlySet<string> = new Set(["membership", "links", "reach", "answer"]);

/** The failing checks of each node's own plugins, the worst first. */
export class ReportedHealth {
  readonly #failing = new Map<string, readonly FailingCheck[]>();

  /** @param cluster undefined if the nodes were not polled. */
  constructor(cluster: ClusterView | undefined) {
    for (const { id, failing } of cluster?.nodes ?? []) {
      this.#failing.set(id, failing.filter(isPluginCheck));
    }
  }

  /** Returns the worse of what this node sees of a peer and what the peer reports. */
  statusOf({ id, state, health }: PeerInfo): HealthStatus {
    if (state === "dead" || health === "unhealthy") return "unhealthy";
    return this.#failing.get(id)?.[0]?.status ?? health;
  }

  /** Returns the problems that a peer reports. */
  reasonsOf({ id }: PeerInfo): string[] {
    return (this.#failing.get(id) ?? []).map(({ check, reason }) => `${check}: ${reason}`);
  }
}

function isPluginCheck({ check }: FailingCheck): boolean {
  return !outsideChecks.has(check) && !check.startsWith("service ");
}
