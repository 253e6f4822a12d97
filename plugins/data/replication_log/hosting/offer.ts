/**
 * Decides whether this node asks for shards of a log, or wants to be rid of them.
 *
 * A host that is slow, flapping or out of disk space would hold up every shard that it has. It
 * therefore takes itself out for a while, as a hold-down does in routing: it reports "stopping"
 * although it keeps running. The hold-down ends early if the other hosts cannot do without it.
 *
 * The offered state, `current`, is the first of these that applies:
 * 1. `intent`, if the node is stopping or draining.
 * 2. "leaving", during a leave of the cluster that may still be cancelled.
 * 3. "stopping", during a hold-down.
 * 4. "up".
 */
import { HoldDown, type ShardHost } from "@mycnet/protocols/replication";
import { hostsWithRoom, isDiskShort, isSecondMachine } from "./disk_space.ts";
import type { OwnState } from "../hosts/own_status.ts";
import type { LogContext } from "./context.ts";
import { Growth } from "./growth.ts";
import type { HostStates } from "./host_states.ts";
import { sharesMachine } from "../placement/machines.ts";

/** The state that this node offers while the log works here. */
export class Offer {
  readonly #log: LogContext;
  readonly #hosts: HostStates;
  /** What the program or the operator has asked for. */
  intent: OwnState = "up";
  readonly holdDown: HoldDown = new HoldDown();
  readonly growth: Growth;

  constructor(log: LogContext, hosts: HostStates) {
    this.#log = log;
    this.#hosts = hosts;
    this.growth = new Growth(log);
  }

  /** A host that is held down looks like one that restarts: it keeps its place and its data. */
  get current(): OwnState {
    if (this.intent !== "up") return this.intent;
    if (this.#log.handoverWorkMs !== undefined) return "leaving";
    return this.holdDown.reason === undefined ? "up" : "stopping";
  }

  /**
   * Starts a hold-down, if two other machines can take the shards. Only one machine stays out at a
   * time: if a busy key is what slows its host, it would drive out one after another.
   */
  handleSlowCopy(): void {
    const { host, records, dependencies: { self } } = this.#log;
    const nowMs = host.now();
    const elsewhere = records.hosts.filter((it) => !sharesMachine(self, it));
    const byState = Map.groupBy(elsewhere, (it) => this.#hosts.stateOf(it.node, nowMs));
    const up = byState.get("up") ?? [];
    const isAnotherOut = byState.has("stopping");
    const areTwoMachinesUp = up.some((it) => !sharesMachine(up[0], it));
    if (isAnotherOut || !areTwoMachinesUp) return;
    this.holdDown.handleSlowCopy(nowMs);
  }

  /** Starts or ends a hold-down, by whether the other hosts can do without this one. */
  reviewHoldDown(): void {
    const { config } = this.#log.dependencies;
    if (config.copies === 1) return; // No other host has the data.
    const nowMs = this.#log.host.now();
    this.growth.review();
    if (this.#isOutgrown()) this.holdDown.handleFullDisk(nowMs);
    const previousReason = this.holdDown.reason;
    const otherStates = this.#otherHosts().map(({ node }) => this.#hosts.stateOf(node, nowMs));
    // This node stays out only while so many other hosts are up.
    const requiredUp = Math.max(2, Math.min(config.copies, config.minCopies));
    const isNeeded = () => this.#isNeededForRoom(nowMs) || this.#isNeededForDatacenters(nowMs);
    this.holdDown.handleTick(nowMs, otherStates, requiredUp, isNeeded);
    const { reason } = this.holdDown;
    const hasBegun = reason !== undefined && previousReason === undefined;
    if (!hasBegun) return;
    const fields = { log: this.#log.definition.name, reason };
    this.#log.logger.say(
      "warn",
      "This node leaves its shards to the other hosts for a while.",
      fields,
    );
  }

  /**
   * True if shards that go on growing on other hosts would fill this one's disk. During the
   * hold-down it deletes those copies, so it has room to take them again once they have shrunk.
   */
  #isOutgrown(): boolean {
    const { dependencies: { self, config, monitor } } = this.#log;
    if (!monitor.isOwnDiskNearlyFull || !isDiskShort(this.#log, self.node)) return false;
    if (!this.growth.isFillingDisk) return false;
    // Without this node, all copies would be on one machine.
    if (isSecondMachine(this.#log, this.#hosts, [self.node])) return false;
    return hostsWithRoom(this.#log, this.#hosts).length >= Math.max(2, config.minCopies);
  }

  /** Lazy, because reading a host's state starts to monitor that host. */
  #otherHosts(): IteratorObject<ShardHost> {
    const { records, dependencies: { self } } = this.#log;
    return records.hosts.values().filter(({ node }) => node !== self.node);
  }

  /** True if the other hosts that are up span too few datacenters for shards to commit. */
  #isNeededForDatacenters(nowMs: number): boolean {
    const { minDatacenters } = this.#log.dependencies.config;
    if (minDatacenters <= 1) return false;
    const datacenters = new Set<string>();
    for (const { node, datacenter } of this.#otherHosts()) {
      if (datacenter === undefined || this.#hosts.stateOf(node, nowMs) !== "up") continue;
      datacenters.add(datacenter);
      if (datacenters.size >= minDatacenters) return false;
    }
    return true;
  }

  /**
   * True if some shard could stop growing without this node's copy, which is worse than a slow one.
   * A shard grows only while `minCopies` of its copies are on hosts that have disk space.
   */
  #isNeededForRoom(nowMs: number): boolean {
    const { records, dependencies: { self, config } } = this.#log;
    if (isDiskShort(this.#log, self.node)) return false;
    const short = records.hosts.filter(({ node }) =>
      isDiskShort(this.#log, node) && this.#hosts.stateOf(node, nowMs) === "up"
    );
    // At worst, a shard has a copy on this node and on every host that is short of space.
    const otherCopiesWithRoom = config.copies - 1 - short.length;
    return short.length > 0 && otherCopiesWithRoom < config.minCopies;
  }
}
