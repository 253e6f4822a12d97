/** Keeps the list of a log's hosts in its records up to date. */
import { coordinationLimits } from "@mycnet/protocols/coordination";
import { type HostState, isRunning, type ShardHost } from "@mycnet/protocols/replication";
import { raceTimeout } from "../../../../core/mod.ts";
import { isLastSpare } from "../placement/redundancy.ts";
import type { LogContext } from "./context.ts";
import type { HostStates } from "./host_states.ts";

/** How long the removal of its registration may take, in ms. It has to outlast a Raft election. */
const removalMs = 5000;
/** Hosts with many logs register them at different times. A new log waits so long for each five, in ms. */
const registerMs = 300;
const maxRegisterMs = 3000;
/** The time that the watch gets to show a change, in ms. */
const watchDelayMs = 1000;
/** The form of Linux's boot id, which names a machine by default. */
const bootId = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** This node's changes to the list, one at a time. */
export class Registration {
  readonly #log: LogContext;
  readonly #hosts: HostStates;
  /** Only until the records have listed it does this node rename its rebooted neighbours. */
  #phase: "joining" | "joined" = "joining";
  /** Set from the start of a change until the watch has had time to show it. */
  #change: Promise<void> | undefined;

  constructor(log: LogContext, hosts: HostStates) {
    this.#log = log;
    this.#hosts = hosts;
  }

  /** True if the records list this node as a host, in its present place. */
  get isListed(): boolean {
    const { node, datacenter, rack, machine, ephemeral } = this.#log.dependencies.self;
    const own = this.#log.records.hosts.find((it) => it.node === node);
    return own !== undefined && own.datacenter === datacenter && own.rack === rack &&
      own.machine === machine && own.ephemeral === ephemeral;
  }

  /** The first host would otherwise create all shards, only to hand most of them over. */
  get awaitHostsMs(): number {
    const { config, channel, hostedLogs } = this.#log.dependencies;
    const waitMs = Math.min(maxRegisterMs, registerMs * Math.floor(hostedLogs() / 5));
    const { hosts } = this.#log.records;
    if (waitMs === 0 || hosts.length >= config.copies) return 0;
    const isMissing = (node: string) => !hosts.some((it) => it.node === node);
    return channel.possibleHosts().some(isMissing) ? waitMs : 0;
  }

  /** Adds this node to the hosts, or updates its place, unless it is listed. */
  addSelf(): void {
    const { isListed } = this;
    if (isListed) this.#phase = "joined";
    if (isListed || this.#change !== undefined) return;
    const others = this.#phase === "joining" ? this.#rebootedNeighbours() : [];
    // Asking starts a host's timeout, so all are asked at once.
    const awaited = others.filter((it) => this.#mayStillAnswer(it.node));
    if (awaited.length > 0) return;
    const { node, ...place } = this.#log.dependencies.self;
    this.#pauseDuring(this.#log.records.setHost(node, place, this.#log.signal, others));
  }

  /** Removes this node from the hosts. It never rejects. */
  async removeSelf(): Promise<void> {
    const { host, records, signal, dependencies } = this.#log;
    const removal = records.setHost(dependencies.self.node, undefined, signal);
    await raceTimeout(host, removalMs, removal, () => {}).catch((it) => this.#log.failed(it));
  }

  /** Removes one host that has been gone for long and holds no copy. */
  removeGoneHost(stateOf: (node: string) => HostState): void {
    if (this.#change !== undefined || !this.#hosts.wasAnyGone) return;
    const { placers, records, signal, dependencies } = this.#log;
    // Only a working primary removes hosts, since a node that is cut off sees all others gone.
    const gone = placers.filter((it) => it.shard.primary && it.health.problem === undefined)
      .map(({ shard }) => this.#hosts.rankings()[shard.number][0].node)
      // An outdated host that runs would only register again.
      .filter((it) => !(this.#hosts.isOutdated(it) && dependencies.channel.isLinked(it)))
      .find((it) => stateOf(it) === "gone" && !this.#holdsCopy(it) && !this.#isMissed(it, stateOf));
    if (gone !== undefined) this.#pauseDuring(records.setHost(gone, undefined, signal));
  }

  /**
   * Returns the hosts that shared this node's previous boot id, with the present one. If each renamed
   * only itself, the machine would count as two until the last is back, and copies would move.
   * This node has moved instead if one of them runs elsewhere, or a host is listed on the
   * present machine. After a wrong guess, the others correct their own entries.
   */
  #rebootedNeighbours(): ShardHost[] {
    const { records: { hosts }, dependencies: { self: { node, machine = "" } } } = this.#log;
    const previous = hosts.find((it) => it.node === node)?.machine ?? "";
    if (previous === machine || !bootId.test(previous) || !bootId.test(machine)) return [];
    const neighbours = hosts.filter((it) => it.node !== node && it.machine === previous);
    const { channel } = this.#log.dependencies;
    const hasMoved = hosts.some((it) => it.machine === machine) ||
      neighbours.some((it) => (channel.machineOf(it.node) ?? machine) !== machine);
    if (hasMoved) return [];
    return neighbours.slice(0, coordinationLimits.items - 1).map((it) => ({ ...it, machine }));
  }

  /** True until a host is linked or found to be down. */
  #mayStillAnswer(node: string): boolean {
    const { host, dependencies: { channel } } = this.#log;
    return !channel.isLinked(node) && this.#hosts.stateOf(node, host.now()) === "unknown";
  }

  #pauseDuring(change: Promise<void>): void {
    this.#change = change.catch((error) => this.#log.failed(error))
      .then(() => this.#log.host.sleep(watchDelayMs, this.#log.signal)).catch(() => {})
      .then(() => this.#change = undefined);
  }

  /** Such a host stays listed. That tells a log that has lost a host from one that has shrunk. */
  #isMissed(node: string, stateOf: (node: string) => HostState): boolean {
    const { records, dependencies: { config } } = this.#log;
    const host = records.hosts.find((it) => it.node === node);
    if (host === undefined || this.#log.isRetired(node)) return false;
    // Several primaries remove hosts at once, so all keep the same dead one: the first by name.
    const others = records.hosts.filter((it) =>
      isRunning(stateOf(it.node)) || (it.node < node && !this.#log.isRetired(it.node))
    );
    return isLastSpare(host, others, config);
  }

  #holdsCopy(node: string): boolean {
    return this.#log.placers.some(({ shard }) =>
      shard.record?.members.some((it) => it.node === node)
    );
  }
}
