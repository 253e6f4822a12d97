/**
 * The states (up, away, gone and so on) and the ranking of a log's hosts, as this node sees them.
 *
 * A shard's placement step (planner.ts) depends on those states, but repeating every step at each
 * tick would be costly. So this class remembers the states that the steps have read, and a tick
 * only checks whether one has changed.
 */
import {
  canGather,
  type HostState,
  rankHostsEvenly,
  rankHostsInTurn,
  type ShardHost,
  withFailureDomains,
} from "@mycnet/protocols/replication";
import { isOutdated } from "../../../shared/node/cluster_format.ts";
import type { OwnState } from "../hosts/own_status.ts";
import type { LogContext } from "./context.ts";

interface Ranking {
  readonly hosts: readonly ShardHost[];
  readonly byShard: readonly ShardHost[][];
}

/** The host states of one log. */
export class HostStates {
  readonly #log: LogContext;
  /** The states that steps have read since `forgetUsed`. "several" if a host's state has varied. */
  readonly #usedStates = new Map<string, HostState | "several">();
  #ranking: Ranking | undefined;

  constructor(log: LogContext) {
    this.#log = log;
  }

  /** True if the steps have found every host up. */
  get wereAllUp(): boolean {
    return this.#usedStates.values().every((it) => it === "up");
  }

  /** True if the steps have found a host gone. */
  get wasAnyGone(): boolean {
    return this.#usedStates.values().some((it) => it === "gone");
  }

  /** Call this when every shard will get a step. */
  forgetUsed(): void {
    this.#usedStates.clear();
  }

  /** Returns the states for the steps of one plan, and remembers those that they use. */
  forPlan(nowMs: number, own: OwnState): (node: string) => HostState {
    const states = new Map<string, HostState>([[this.#log.dependencies.self.node, own]]);
    const lookUp = (node: string): HostState => {
      const state = this.stateOf(node, nowMs);
      const earlier = this.#usedStates.get(node) ?? state;
      this.#usedStates.set(node, earlier === state ? state : "several");
      return state;
    };
    return (node) => states.getOrInsertComputed(node, lookUp);
  }

  /** True if every host still has the state that the steps read. The check keeps it monitored. */
  areUnchanged(nowMs: number): boolean {
    for (const [node, was] of this.#usedStates) {
      if (this.stateOf(node, nowMs) !== was) return false;
    }
    return true;
  }

  /** Returns the state of another host. */
  stateOf(node: string, nowMs: number): HostState {
    const state = this.#log.dependencies.monitor.stateOf(node, this.#log.id, nowMs);
    return this.isOutdated(node) ? "gone" : state;
  }

  /**
   * True if a host's release is too old for the cluster's format. It counts as gone, and is sent no
   * entries. Its own entries are still accepted: a coordination engine without write checks may
   * have let it create a shard, which another host must be able to take over.
   */
  isOutdated(node: string): boolean {
    return isOutdated(this.#log.dependencies.monitor.releaseOf(node), this.#log.records.format);
  }

  /** Returns the ranking that replaces `rankings` while one host should lead all shards. */
  gatheredRanking(): readonly ShardHost[] | undefined {
    const { records } = this.#log;
    const turn = records.get(0)?.leaderTurn;
    if (turn === undefined || !canGather(records.hosts)) return undefined;
    return rankHostsInTurn(this.rankings()[0], turn);
  }

  /** Returns the hosts of each shard, the preferred one first. */
  rankings(): readonly ShardHost[][] {
    const { hosts } = this.#log.records;
    if (this.#ranking?.hosts !== hosts) {
      const { name, shards } = this.#log.definition;
      this.#ranking = { hosts, byShard: rankHostsEvenly(withFailureDomains(hosts), name, shards) };
    }
    return this.#ranking.byShard;
  }
}
