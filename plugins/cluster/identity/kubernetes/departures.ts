/**
 * Forgets the nodes whose pods are gone for good. Every sclerotium does so, and repeats are harmless.
 *
 * A node is forgotten only if it is down, and a read of its own pod from the API server, made after
 * that, shows that the pod is deleted or has ended. No list or cache is used, and an error ends the
 * sweep. A sclerotium must also be beyond the replicas of the StatefulSet, or it will be recreated.
 */
import {
  type Coordination,
  type Holder,
  type Host,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { leaveHandoverMs, releaseNode } from "../../../../core/node/handover.ts";
import type { Roster } from "../enrolment/roster.ts";
import type { JoinApi, Pod } from "./api.ts";

/** The most pods that one sweep reads. The others are drawn in later sweeps. */
export const maxChecked = 100;

export interface DeparturesDependencies {
  readonly host: Host;
  readonly api: Pick<JoinApi, "get">;
  /** This node's id. */
  readonly self: string;
  readonly roster: Roster;
  readonly groups: Iterable<Pick<Coordination, "status">>;
  readonly holders: Iterable<Holder>;
}

interface StatefulSet {
  readonly spec: { readonly replicas?: number; readonly ordinals?: { readonly start?: number } };
}

/** Takes departed pods out of the member list, the Raft group and the record of certificates. */
export class Departures {
  readonly #dependencies: DeparturesDependencies;
  readonly #log: RateLimitedLogger;

  constructor(dependencies: DeparturesDependencies) {
    this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(dependencies.host);
  }

  /** Runs one sweep. It sends no request while all nodes are up. @throws if a request fails. */
  async sweep(signal: AbortSignal): Promise<void> {
    const { host, self, roster } = this.#dependencies;
    const own = ordinalOf(self);
    const isSibling = (id: string) => own !== undefined && ordinalOf(id)?.set === own.set;
    const workers = roster.downWorkers().filter((id) => !isSibling(id))
      .map((id) => ({ id, order: host.random() })).sort((a, b) => a.order - b.order);
    for (const { id } of workers.slice(0, maxChecked)) {
      if (await this.#isGone(id, signal)) await roster.forget(id);
    }
    const siblings = [...new Set([...roster.ids(), ...await this.#raftMembers(signal)])]
      .filter((id) => isSibling(id) && roster.isDown(id));
    if (siblings.length > 0) await this.#sweepSclerotia(siblings, signal);
  }

  async #sweepSclerotia(ids: readonly string[], signal: AbortSignal): Promise<void> {
    const { host, api, self, holders, roster } = this.#dependencies;
    const set = await api.get<StatefulSet>("statefulsets", ordinalOf(self)!.set, signal);
    if (set === undefined) return; // It may be recreated, to change a field that is immutable.
    const { replicas = 1, ordinals: { start = 0 } = {} } = set.spec;
    const isWanted = (id: string) => {
      const { ordinal } = ordinalOf(id)!;
      return ordinal >= start && ordinal < start + replicas;
    };
    if (!isWanted(self)) return; // At zero replicas the cluster is paused, and keeps its voters.
    for (const node of ids) {
      if (isWanted(node) || !await this.#isGone(node, signal)) continue;
      const reason = await releaseNode(host, holders, node, leaveHandoverMs);
      if (reason === undefined) await roster.forget(node);
      else this.#log.say("warn", "Cannot release a scaled-away sclerotium", { node, reason });
    }
  }

  /** The Raft group may name a node that gossip has forgotten, as after a restart of all others. */
  async #raftMembers(signal: AbortSignal): Promise<readonly string[]> {
    for (const group of this.#dependencies.groups) {
      const status = await group.status({ signal, timeout: 2000 }).catch(() => undefined);
      if (status !== undefined) return [...status.voters, ...status.learners];
    }
    return [];
  }

  async #isGone(id: string, signal: AbortSignal): Promise<boolean> {
    const pod = await this.#dependencies.api.get<Pod>("pods", id, signal);
    // An evicted pod stays as an object, and never runs again.
    const hasEnded = pod === undefined || ["Failed", "Succeeded"].includes(pod.status?.phase ?? "");
    return hasEnded && this.#dependencies.roster.isDown(id);
  }
}

/** Splits the name of a StatefulSet's pod. */
function ordinalOf(id: string): { readonly set: string; readonly ordinal: number } | undefined {
  const match = /^(.+)-(\d+)$/.exec(id);
  return match === null ? undefined : { set: match[1], ordinal: Number(match[2]) };
}
