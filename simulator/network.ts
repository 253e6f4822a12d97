/**
 * A simulated network that delays, loses, duplicates and reorders packets, and can be partitioned.
 *
 * It holds the machines and the conditions of each direction between two of them. From those it
 * decides whether a path is blocked, how long a packet takes and whether it is lost. Datagram
 * sockets (datagrams.ts), streams (stream.ts) and bare protocol state machines build on it.
 *
 * - A pair of machines uses no memory until its conditions differ from the default or it is cut.
 * - Random draws come from the sending machine's stream, so one sender's traffic does not affect
 *   another's.
 * - Partitions are checked when a packet leaves and again when it arrives, so packets in flight are
 *   lost too. Traffic within one machine has no faults.
 * - A machine outlives its processes. Their sockets and connections are known here only through the
 *   small interfaces that the network and a crash need.
 */
import type { Principal } from "@mycnet/protocols/identity";
import { bindMethods, type Connection, MycnetError } from "../core/mod.ts";
import { type Delay, medianOf, type Random, sample } from "./random.ts";
import { floorTicks, type Loop, type Scheduler } from "./scheduler.ts";

/** The conditions of one direction between two machines. */
export interface LinkConditions {
  /** The one-way packet delay. Default: 0.2 ms plus an exponential part with a mean of 0.3 ms. */
  readonly delay: Delay;
  /**
   * The packet loss rate, 0 to 1. Default 0. Lost datagrams are gone. Lost stream data is
   * retransmitted as in TCP, and blocks later data: after a round trip if more data follows,
   * otherwise after the retransmission timeout (200 ms, doubling).
   */
  readonly loss: number;
  /** The fraction of datagrams that are duplicated, 0 to 1. Default 0. */
  readonly duplicate: number;
  /** The fraction of datagrams that get an extra delay to reorder them, 0 to 1. Default 0. */
  readonly reorder: number;
  /** The maximum extra delay of a reordered datagram, in ms. Default 20. */
  readonly reorderMs: number;
  /** The bandwidth, shared by all traffic in this direction. Default Infinity. */
  readonly bytesPerSecond: number;
  /** The maximum queueing delay in ms, above which datagrams are dropped. Default 200. */
  readonly queueMs: number;
}

/** The receiver of datagrams at a port. */
export interface DatagramTarget {
  /** The event loop of the owning process. */
  readonly loop?: Loop;
  /** Delivers a datagram. */
  arrive(bytes: Uint8Array, from: string): void;
}

/** The properties of one side of a connection. */
export interface StreamFacts {
  /** The instance id of the transport. */
  readonly transport: string;
  /** The address scheme, which must match on both sides. */
  readonly scheme: string;
  /** This side's identity, taken on trust. Absent on unauthenticated links. */
  readonly principal?: Principal | undefined;
}

/** One end of a simulated connection, with the ways to end it when its process dies. */
export interface End extends Connection {
  /** The event loop of the owning process. */
  readonly loop: Loop;
  /** True once this end is closed, whether or not its process has been notified. */
  readonly gone: boolean;
  /** Resets the connection; the peer sees a reset. */
  reset(): void;
  /** Delivers the data already sent, then closes the peer's end. */
  orphan(): void;
  /** Drops this end without notifying either side. */
  abandon(): void;
  /** Fails this end and reports the reason to its process. */
  fail(reason: string): void;
}

/** A listener for connections at a port. */
export interface StreamListener {
  /** The event loop of the owning process. */
  readonly loop: Loop;
  /** The properties of the listening side. */
  readonly facts: StreamFacts;
  /** The number of connections not yet handed to the process. The dialler updates it. */
  arriving: number;
  /** Accepts a connection. Returns false if the backlog is full, which resets it. */
  accept(end: End): boolean;
}

/** The state of one direction between two machines, if it differs from the default. */
export interface Path {
  /** The path's conditions. Undefined: it follows the network's defaults. */
  conditions: LinkConditions | undefined;
  /** The number of partitions that cut this path. */
  cuts: number;
  /** When the bandwidth limit lets the next packet leave. */
  freeAt: number;
}

/** A machine on the simulated network. It outlives the processes that run on it. */
export class Machine {
  /** False while the machine is powered off. Traffic to it is then silently dropped. */
  up = true;
  /** Datagram sockets by port. */
  readonly sockets: Map<number, DatagramTarget> = new Map();
  /** Listeners by port. */
  readonly listeners: Map<number, StreamListener> = new Map();
  /** The connection ends on this machine. */
  readonly ends: Set<End> = new Set();
  /** The outgoing paths that differ from the default. */
  readonly paths: Map<Machine, Path> = new Map();
  /** The datagrams and stream segments that it has sent, and their bytes. */
  readonly sent: { packets: number; bytes: number } = { packets: 0, bytes: 0 };
  #nextPort = 32768;

  /**
   * Internal. Use {@linkcode Network.machine}.
   * @param ip the IP address, for protocols that encode addresses as bytes.
   */
  constructor(readonly name: string, readonly random: Random, readonly ip: string) {}

  /** Returns an unused port. */
  freePort(): number {
    for (let tries = 0; tries < 28_232; tries++) {
      const port = this.#nextPort;
      this.#nextPort = port >= 60_999 ? 32_768 : port + 1;
      if (!this.sockets.has(port) && !this.listeners.has(port)) return port;
    }
    throw new MycnetError(
      "address_in_use",
      `machine ${this.name} has no free ephemeral port`,
    );
  }
}

// The clocks of one simulated machine.
//
// Both run on virtual time. Each machine's monotonic clock starts at a different value, which
// exposes code that compares the monotonic times of two machines. The wall clock may be skewed or
// stepped, and both clocks may drift: a machine at +100 ppm counts 1000.1 ms in 1000 ms. Timers
// follow the drift.

/** A machine's wall and monotonic clocks, which a script can step, skew and drift. */
export class MachineClock {
  static {
    bindMethods(this);
  }

  readonly #scheduler: Scheduler;
  #baseVirtual = 0;
  #baseMonotonic: number;
  /** Wall time minus monotonic time. */
  #wallOffset: number;
  readonly #trueWallStart: number;
  #rate = 1;

  /**
   * Creates accurate clocks.
   * @param startWallTime wall-clock ms since the Unix epoch at virtual time 0.
   * @param startMonotonic the monotonic time at virtual time 0; an integer.
   */
  constructor(scheduler: Scheduler, startWallTime: number, startMonotonic: number) {
    this.#scheduler = scheduler;
    this.#baseMonotonic = startMonotonic;
    this.#wallOffset = startWallTime - startMonotonic;
    this.#trueWallStart = startWallTime;
  }

  /** Monotonic time in ms. */
  get monotonic(): number {
    const passed = this.#scheduler.now - this.#baseVirtual;
    // Without drift, both terms are whole ticks and need no rounding.
    return this.#baseMonotonic + (this.#rate === 1 ? passed : floorTicks(passed * this.#rate));
  }

  /** This machine's wall-clock time in whole ms since the Unix epoch, like `Date.now()`. */
  get wall(): number {
    return Math.floor(this.monotonic + this.#wallOffset);
  }

  /** Converts a duration on this clock to virtual time. */
  toVirtual(ms: number): number {
    return ms / this.#rate;
  }

  /** Steps the wall clock by `ms`, forward or back. Timers and monotonic time are unaffected. */
  step(ms: number): void {
    this.#wallOffset += ms;
  }

  /** Sets the wall clock to `ms` ahead (or behind) of true time. */
  skew(ms: number): void {
    const truth = this.#trueWallStart + this.#scheduler.now;
    this.#wallOffset = truth + ms - this.monotonic;
  }

  /** Makes both clocks run fast (or slow) by `ppm` parts per million, at most 500,000. */
  drift(ppm: number): void {
    if (!(Math.abs(ppm) <= 500_000)) {
      throw new RangeError(`ppm must be from -500000 to 500000, not ${ppm}`);
    }
    this.#baseMonotonic = this.monotonic;
    this.#baseVirtual = this.#scheduler.now;
    this.#rate = 1 + ppm / 1e6;
  }
}

/** The conditions of a fast local network without faults. */
export const lanConditions: LinkConditions = {
  delay: { kind: "exponential", minMs: 0.2, meanMs: 0.5 },
  loss: 0,
  duplicate: 0,
  reorder: 0,
  reorderMs: 20,
  bytesPerSecond: Infinity,
  queueMs: 200,
};

/** The conditions within one machine. */
const loopback: LinkConditions = { ...lanConditions, delay: { kind: "constant", ms: 0.03 } };

/** Options of a {@linkcode Network}. */
export interface NetworkOptions {
  /** The scheduler that provides virtual time. */
  readonly scheduler: Scheduler;
  /** The random source. Each machine uses a fork of it. */
  readonly random: Random;
  /** The default conditions between machines. Default {@linkcode lanConditions}. */
  readonly conditions?: Partial<LinkConditions>;
  /** Receives a line for each network event. Default: none, which skips the formatting. */
  readonly trace?: (line: string) => void;
  /** Called when a handler throws, which handlers must not do. Default: rethrows. */
  readonly onHandlerError?: (who: string, error: unknown) => void;
}

/** A simulated network of machines. */
export class Network {
  static {
    bindMethods(this);
  }

  /** The scheduler that provides virtual time. */
  readonly scheduler: Scheduler;
  readonly #random: Random;
  readonly #machines = new Map<string, Machine>();
  readonly #byIp = new Map<string, Machine>();
  readonly #trace: ((line: string) => void) | undefined;
  readonly #onHandlerError: (who: string, error: unknown) => void;
  readonly #cuts = new Set<Cut>();
  readonly #rejectedPaths = new WeakMap<Disposable, readonly Path[]>();
  #default: LinkConditions;

  /** Creates an empty network. */
  constructor(options: NetworkOptions) {
    this.scheduler = options.scheduler;
    this.#random = options.random;
    this.#default = checked({ ...lanConditions, ...options.conditions });
    this.#trace = options.trace;
    this.#onHandlerError = options.onHandlerError ?? ((_who, error) => {
      throw error;
    });
  }

  /** Returns the machine with this name, creating it if needed. */
  machine(name: string): Machine {
    let machine = this.#machines.get(name);
    if (machine === undefined) {
      if (!/^[a-z0-9._-]{1,63}$/.test(name)) {
        throw new MycnetError(
          "address_invalid",
          `machine name ${JSON.stringify(name)} must match [a-z0-9._-]{1,63}`,
        );
      }
      const count = this.#machines.size + 1;
      const ip = `10.${count >> 16}.${count >> 8 & 255}.${count & 255}`;
      machine = new Machine(name, this.#random.fork(name), ip);
      this.#machines.set(name, machine);
      this.#byIp.set(ip, machine);
    }
    return machine;
  }

  /** The machine of that name, or with that IP address, if there is one. */
  find(host: string): Machine | undefined {
    return this.#machines.get(host) ?? this.#byIp.get(host);
  }

  /** Changes the default conditions, which apply to all paths without their own. */
  setDefault(conditions: Partial<LinkConditions>): void {
    this.#default = checked({ ...this.#default, ...conditions });
    this.note(`fault default ${JSON.stringify(conditions)}`);
  }

  /** Changes the conditions in one direction. */
  setConditions(from: string, to: string, conditions: Partial<LinkConditions>): void {
    const path = this.#path(this.machine(from), this.machine(to));
    path.conditions = checked({ ...(path.conditions ?? this.#default), ...conditions });
    this.note(`fault ${from}>${to} ${JSON.stringify(conditions)}`);
  }

  /**
   * Partitions the groups from each other until the result is disposed of or the network is healed.
   * Machines in no group can reach all others, so name fewer machines for a partial partition.
   */
  partition(groups: readonly (readonly string[])[]): Disposable {
    const pairs: Path[] = [];
    for (const [i, group] of groups.entries()) {
      for (const [j, other] of groups.entries()) {
        if (i !== j) pairs.push(...this.#between(group, other));
      }
    }
    return this.#cut(pairs, groups.map((group) => group.join(",")).join(" | "));
  }

  /** Cuts one direction only: nothing from the first group reaches the second. */
  partitionOneWay(from: readonly string[], to: readonly string[]): Disposable {
    return this.#cut(this.#between(from, to), `${from.join(",")} > ${to.join(",")}`);
  }

  /**
   * Partitions two groups like a firewall that rejects packets instead of dropping them: their
   * connections are reset, and dials fail at once. To each side, the other seems to have crashed.
   */
  reject(group: readonly string[], others: readonly string[]): Disposable {
    const paths = [...this.#between(group, others), ...this.#between(others, group)];
    const cut = this.#cut(paths, `${group.join(",")} ! ${others.join(",")}`);
    this.#rejectedPaths.set(cut, paths);
    for (const a of group) for (const b of others) this.reset(a, b);
    return cut;
  }

  /** True if dials in this direction are currently rejected. */
  rejected(from: Machine, to: Machine): boolean {
    const path = from.paths.get(to);
    if (path === undefined || from === to) return false;
    return this.#cuts.values().some((it) => this.#rejectedPaths.get(it)?.includes(path));
  }

  /** Removes all partitions. Link conditions are unchanged. */
  heal(): void {
    for (const cut of [...this.#cuts]) cut[Symbol.dispose]();
  }

  /** Resets every connection between two machines, like a firewall that loses its state. */
  reset(a: string, b: string): void {
    this.note(`fault reset ${a} ${b}`);
    for (const [near, far] of [[a, b], [b, a]] as const) {
      for (const end of [...this.machine(near).ends]) {
        if (parseAddress(end.remoteAddress).host === far) end.fail("reset by the network");
      }
    }
  }

  /** True if traffic in this direction is currently blocked. */
  blocked(from: Machine, to: Machine): boolean {
    if (!from.up || !to.up) return true;
    if (this.#cuts.size === 0 || from === to) return false;
    return (from.paths.get(to)?.cuts ?? 0) > 0;
  }

  /** The conditions in this direction now. */
  conditions(from: Machine, to: Machine): LinkConditions {
    if (from === to) return loopback;
    return from.paths.get(to)?.conditions ?? this.#default;
  }

  /** Samples a packet's transit time, excluding queueing for bandwidth. */
  transitMs(from: Machine, to: Machine): number {
    return sample(this.conditions(from, to).delay, from.random);
  }

  /** Returns the expected round-trip time in ms. */
  roundTripMs(from: Machine, to: Machine): number {
    return medianOf(this.conditions(from, to).delay) + medianOf(this.conditions(to, from).delay);
  }

  /** Samples whether any of `packets` packets is lost. */
  lost(from: Machine, to: Machine, packets: number = 1): boolean {
    const { loss } = this.conditions(from, to);
    return from.random.chance(packets === 1 ? loss : 1 - (1 - loss) ** packets);
  }

  /** Returns the current queueing delay under the bandwidth limit, in ms. */
  queueingMs(from: Machine, to: Machine): number {
    if (this.conditions(from, to).bytesPerSecond === Infinity) return 0;
    return Math.max(0, this.#path(from, to).freeAt - this.scheduler.now);
  }

  /** Reserves bandwidth for `bytes`, and returns the ms until the last byte has been sent. */
  departMs(from: Machine, to: Machine, bytes: number): number {
    from.sent.packets++;
    from.sent.bytes += bytes;
    const { bytesPerSecond } = this.conditions(from, to);
    if (bytesPerSecond === Infinity) return 0;
    const path = this.#path(from, to);
    const now = this.scheduler.now;
    path.freeAt = Math.max(now, path.freeAt) + bytes / bytesPerSecond * 1000;
    return path.freeAt - now;
  }

  /** True if lines passed to {@linkcode Network.note} are recorded. */
  get traced(): boolean {
    return this.#trace !== undefined;
  }

  /** Writes a line to the trace. */
  note(line: string): void {
    this.#trace?.(`${this.scheduler.now.toFixed(3)} net ${line}`);
  }

  /** Runs a handler, which must not throw, and reports it if it does. */
  guard(who: string, run: () => void): void {
    try {
      run();
    } catch (error) {
      this.#onHandlerError(who, error);
    }
  }

  #path(from: Machine, to: Machine): Path {
    let path = from.paths.get(to);
    if (path === undefined) {
      path = { conditions: undefined, cuts: 0, freeAt: 0 };
      from.paths.set(to, path);
    }
    return path;
  }

  #between(from: readonly string[], to: readonly string[]): Path[] {
    return from.flatMap((a) => to.map((b) => this.#path(this.machine(a), this.machine(b))));
  }

  #cut(paths: readonly Path[], text: string): Disposable {
    this.note(`fault cut ${text}`);
    const cut = new Cut(paths, () => {
      this.#cuts.delete(cut);
      this.note(`fault healed ${text}`);
    });
    this.#cuts.add(cut);
    return cut;
  }
}

/** A partition. A path that several partitions cut opens when the last one is healed. */
class Cut implements Disposable {
  readonly #paths: readonly Path[];
  readonly #healed: () => void;
  #ended = false;

  constructor(paths: readonly Path[], healed: () => void) {
    this.#paths = paths;
    this.#healed = healed;
    for (const path of paths) path.cuts++;
  }

  [Symbol.dispose](): void {
    if (this.#ended) return;
    this.#ended = true;
    for (const path of this.#paths) path.cuts--;
    this.#healed();
  }
}

function checked(conditions: LinkConditions): LinkConditions {
  for (const name of ["loss", "duplicate", "reorder"] as const) {
    const share = conditions[name];
    if (!(share >= 0 && share <= 1)) {
      throw new RangeError(`${name} must be from 0 to 1, not ${share}`);
    }
  }
  if (!(conditions.bytesPerSecond > 0)) {
    throw new RangeError(`bytesPerSecond must be above 0, not ${conditions.bytesPerSecond}`);
  }
  return conditions;
}

/** Splits `host:port`. @throws with code `address_invalid`. */
export function parseAddress(address: string): { readonly host: string; readonly port: number } {
  const split = address.lastIndexOf(":");
  const port = Number(address.slice(split + 1));
  if (split < 1 || !/^[0-9]{1,5}$/.test(address.slice(split + 1)) || port > 65535) {
    throw new MycnetError("address_invalid", `${JSON.stringify(address)} is not host:port`);
  }
  return { host: address.slice(0, split), port };
}
