/**
 * Keeps the list of a log's hosts in the coordination store up to date. Shards are placed only on
 * listed hosts. Each node adds itself, and primaries remove the hosts that are gone.
 */
import { coordinationLimits } from "@mycnet/protocols/coordination";
import { type HostState, isRunning, type ShardHost } from "@mycnet/protocols/replication";
import { raceTimeout } from "../../../../core/mod.ts";
import { isLastSpare } from "../placement/redundancy.ts";
import type { LogContext } from "./context.ts";
import type { HostStates } from "./host_states.ts";

/** How long the removal of its registration may take, in ms. It has to outlast a Raft election. */
const removalMs = 5000;
/**
 * A new log waits this long per five hosted logs, so that other hosts can register first, in ms.
 */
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
  /** True once the records have listed this node. */
  #hasJoined = false;
  /** Set from the start of a change until the watch has had time to show it. */
  #changeInFlight: Promise<void> | undefined;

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

  /** How long a new log waits for more hosts. Otherwise the first would create all shards alone. */
  get awaitHostsMs(): number {
    const { config, channel, hostedLogs } = this.#log.dependencies;
    const waitMs = Math.min(maxRegisterMs, registerMs * Math.floor(hostedLogs() / 5));
    const { hosts } = this.#log.records;
    if (waitMs === 0 || hosts.length >= config.copies) return 0;
    const isMissing = (node: string) => !hosts.some((it) => it.node === node);
    return channel.possibleHosts().some(isMissing) ? waitMs : 0;
  }

  /**
   * Adds this node to the hosts, or updates its _place_ (datacenter, rack and machine), unless it
   * is listed so already.
   */
  addSelf(): void {
    if (this.isListed) {
      this.#hasJoined = true;
      return;
    }
    if (this.#changeInFlight !== undefined) return;
    const neighbours = this.#hasJoined ? [] : this.#rebootedNeighbours();
    // A neighbour's link shows its machine, which may disprove the reboot, so wait for the links.
    // Reading a host's state starts its failure timeout, so all are read, not just the first.
    const awaited = neighbours.filter((it) => this.#mayStillAnswer(it.node));
    if (awaited.length > 0) return;
    const { node, ...place } = this.#log.dependencies.self;
    this.#trackChange(this.#log.records.setHost(node, place, this.#log.signal, neighbours));
  }

  /** Removes this node from the hosts. It never rejects. */
  async removeSelf(): Promise<void> {
    const { host, records, signal, dependencies } = this.#log;
    const removal = records.setHost(dependencies.self.node, undefined, signal);
    await raceTimeout(host, removalMs, removal, () => {}).catch((it) =>
      this.#log.logFailedChange(it)
    );
  }

  /**
   * Removes one host that has been gone for long and holds no copy. To share that work out, a node
   * considers only the hosts that rank first for a shard that it leads in their place.
   */
  removeGoneHost(stateOf: (node: string) => HostState): void {
    if (this.#changeInFlight !== undefined || !this.#hosts.wasAnyGone) return;
    const { placers, records, signal, dependencies: { channel } } = this.#log;
    // The shard must be working, since a node that is cut off sees all others gone.
    const led = placers.filter((it) => it.shard.primary && it.health.problem === undefined);
    const firstRanked = led.map(({ shard }) => this.#hosts.rankings()[shard.number][0].node);
    // A host whose release is too old counts as gone, even while it runs.
    const wouldRegisterAgain = (node: string) =>
      this.#hosts.isOutdated(node) && channel.isLinked(node);
    const isRemovable = (node: string) =>
      stateOf(node) === "gone" && !this.#holdsCopy(node) && !this.#isLastSpare(node, stateOf);
    const gone = firstRanked.filter((it) => !wouldRegisterAgain(it)).find(isRemovable);
    if (gone !== undefined) this.#trackChange(records.setHost(gone, undefined, signal));
  }

  /**
   * After a reboot, returns the other hosts on this machine, relabelled with the new boot id.
   *
   * A reboot changes the default name of a machine. If each host updated only its own entry, the
   * machine would count as two until the last host is back, and copies would move needlessly.
   *
   * The result is empty if this node seems to have moved instead: a former neighbour runs
   * elsewhere, or the present machine is already listed. After a wrong guess, each host corrects
   * its own entry.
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

  /** Blocks further changes until this one has ended and the watch has had time to show it. */
  #trackChange(change: Promise<void>): void {
    this.#changeInFlight = change.catch((error) => this.#log.logFailedChange(error))
      .then(() => this.#log.host.sleep(watchDelayMs, this.#log.signal)).catch(() => {})
      .then(() => this.#changeInFlight = undefined);
  }

  /**
   * True if a gone host is the log's last spare: without it, no other host could stop without
   * pausing the shards. It stays listed, so that a rolling restart waits for its return.
   */
  #isLastSpare(node: string, stateOf: (node: string) => HostState): boolean {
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
