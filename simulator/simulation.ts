/**
 * The API of a simulation script: nodes, faults and virtual time.
 *
 * The script is an async function. While it awaits anything, such as `run()`, `until()` or a node's
 * response, events fire one at a time. Each is followed by a turn of the real event loop, so that
 * the work it started completes before virtual time advances. The driver is in simulate.ts.
 */
import { bindMethods, MycnetError, textOf } from "../core/mod.ts";
import { NatRouter, natRouters } from "./nat.ts";
import { type LinkConditions, MachineClock, Network } from "./network.ts";
import {
  type CrashOptions,
  type NodeWorld,
  SimNode,
  type StartNode,
  type Stoppable,
} from "./node.ts";
import { Random } from "./random.ts";
import { Scheduler } from "./scheduler.ts";
import type { SimLogLine } from "./sim_host.ts";
import { SimDisk } from "./store.ts";
import type { Trace } from "./trace.ts";
import type { SimTransportOptions } from "./transport.ts";

/** Options of a {@linkcode Simulation}. */
export interface SimulationOptions {
  /** The seed, which determines all randomness in the run. */
  readonly seed: number | string;
  /** The default conditions between nodes. Default: a fast local network without faults. */
  readonly network?: Partial<LinkConditions>;
  /** How simulated links authenticate peers. */
  readonly transport?: SimTransportOptions;
  /** Wall-clock ms since the Unix epoch at the start. Default 2026-01-01T00:00:00Z. */
  readonly startWallTime?: number;
}

/** Log lines kept for {@linkcode Simulation.logs}. */
const maxLogLines = 10_000;
/** 2026-01-01T00:00:00Z. */
export const defaultWallTime = 1_767_225_600_000;
/** The default timeout of `until`. */
const defaultUntilMs = 60_000;

interface Watcher {
  readonly condition: () => boolean;
  readonly met: () => void;
  readonly failed: (error: unknown) => void;
}

/** A running simulation, passed to the script. */
export class Simulation {
  static {
    bindMethods(this);
  }

  /** The seed, which determines all randomness in the run. */
  readonly seed: number | string;
  /** The virtual clock and event queue. Protocol state machines can also use it directly. */
  readonly scheduler: Scheduler;
  /** The simulated network, for lower-level faults and for machines without a node. */
  readonly network: Network;
  /** A random stream for the script's own use. */
  readonly random: Random;
  readonly #trace: Trace;
  readonly #root: Random;
  readonly #startWallTime: number;
  readonly #nodes = new Map<string, SimNode>();
  readonly #waits = new Waits();
  readonly #world: NodeWorld;
  readonly #logs: SimLogLine[] = [];
  readonly #markListeners = new Set<(name: string, node: SimNode) => void>();
  #watchers: Watcher[] = [];
  #failure: { readonly error: unknown } | undefined;
  #lastCall: { readonly what: string; readonly origin: Error } | undefined;

  /** Internal. Use `simulate()`. */
  constructor(options: SimulationOptions, trace: Trace) {
    const root = new Random(options.seed);
    this.seed = options.seed;
    this.#root = root;
    this.#trace = trace;
    this.#startWallTime = options.startWallTime ?? defaultWallTime;
    this.random = root.fork("script");
    this.scheduler = new Scheduler();
    this.network = new Network({
      scheduler: this.scheduler,
      random: root.fork("network"),
      trace: (line) => trace.add(line),
      onHandlerError: (who, error) =>
        this.fail(`a handler of ${who} threw; handlers must not throw`, error),
      ...(options.network === undefined ? {} : { conditions: options.network }),
    });
    this.#world = {
      roles: new Map(),
      network: this.network,
      random: root.fork("node"),
      trace,
      transport: options.transport ?? {},
      onLog: (line) => {
        if (this.#logs.length >= maxLogLines) this.#logs.shift();
        this.#logs.push(line);
      },
      onMark: (name, node) => {
        for (const listener of this.#markListeners) {
          this.network.guard("sim.onMark", () => listener(name, node));
        }
      },
      track: (what, work) => this.#waits.track(what, this.now, work),
    };
  }

  /** Virtual ms since the start. */
  get now(): number {
    return this.scheduler.now;
  }

  /** The last 10,000 lines that the nodes logged. */
  get logs(): readonly SimLogLine[] {
    return this.#logs;
  }

  /** All nodes created so far. */
  get nodes(): readonly SimNode[] {
    return [...this.#nodes.values()];
  }

  /**
   * Creates and starts a node.
   * @param name the node's name, and by default its host name: `[a-z0-9._-]{1,63}`.
   * @param start called on every start of the node.
   * @param options `machine` is the host name. Nodes with the same one share its ports, clocks,
   * disk faults and power.
   * @returns the running node.
   */
  async node<T extends Stoppable>(
    name: string,
    start: StartNode<T>,
    options: { readonly machine?: string | undefined } = {},
  ): Promise<SimNode<T>> {
    this.#called(`sim.node(${JSON.stringify(name)})`);
    if (this.#nodes.has(name)) {
      throw new MycnetError(
        "simulation_failed",
        `node ${name} already exists; restart it instead`,
      );
    }
    const machine = this.#machineOf(options.machine ?? name);
    this.network.machine(machine); // Throws for an invalid name.
    const neighbour = this.nodes.find((it) => it.machine === machine);
    const random = this.#root.fork(`machine/${name}`);
    const startMonotonic = 1000 * (1 + random.below(1_000_000));
    const clock = neighbour?.clock ??
      new MachineClock(this.scheduler, this.#startWallTime, startMonotonic);
    const note = (line: string) => this.#trace.add(`${this.now.toFixed(3)} ${name} ${line}`);
    const disk = new SimDisk(this.scheduler, random.fork("disk"), note, neighbour?.disk);
    const node = new SimNode(name, clock, disk, this.#world, start, machine);
    this.#nodes.set(name, node as unknown as SimNode);
    await node.start();
    return node;
  }

  /** Crashes a node immediately. */
  crash(name: string, options?: CrashOptions): void {
    this.#node(name).crash(options);
  }

  /** Deletes a node's files and databases. A running node is crashed first. */
  wipe(name: string): void {
    this.#node(name).wipe();
  }

  /** Restarts a node. A running node is crashed first. */
  async restart(name: string, options?: CrashOptions): Promise<void> {
    this.#called(`sim.restart(${JSON.stringify(name)})`);
    const node = this.#node(name);
    node.crash(options);
    await node.start();
  }

  /** Stops a node gracefully. */
  async stop(name: string): Promise<void> {
    this.#called(`sim.stop(${JSON.stringify(name)})`);
    await this.#node(name).stop();
  }

  /** Pauses a node's event loop for `ms`. Its timers, bytes and datagrams are queued. */
  pause(name: string, ms: number): void {
    this.#node(name).pause(ms);
  }

  /** Returns a node's clocks, to `step`, `skew` or `drift` them. */
  clock(name: string): MachineClock {
    return this.#node(name).clock;
  }

  /** Partitions groups of nodes from each other, until disposed of or healed. */
  partition(...groups: readonly (readonly string[])[]): Disposable {
    return this.network.partition(groups.map((it) => this.#machinesOf(it)));
  }

  /** Blocks traffic from the first group to the second, but not in the other direction. */
  partitionOneWay(from: readonly string[], to: readonly string[]): Disposable {
    return this.network.partitionOneWay(this.#machinesOf(from), this.#machinesOf(to));
  }

  /**
   * Puts a node behind a NAT router of its own until the result is disposed of. It can dial out and
   * gets replies, and all other traffic to it is dropped. Both changes silence its open connections.
   * The node need not exist yet.
   */
  nat(name: string): Disposable {
    const machine = this.network.machine(this.#machineOf(name));
    this.network.note(`fault nat ${machine.name}`);
    natRouters.getOrInsert(machine, new NatRouter());
    return { [Symbol.dispose]: () => void natRouters.delete(machine) };
  }

  /** Gives a node behind NAT a new public address. Its open connections fall silent at both ends. */
  changeAddress(name: string): void {
    const router = natRouters.get(this.network.machine(this.#machineOf(name)));
    if (router === undefined) {
      const message = `node ${name} is not behind NAT; call sim.nat("${name}") first`;
      throw new MycnetError("simulation_failed", message);
    }
    this.network.note(`fault new address ${name}`);
    router.changeAddress();
  }

  /** Removes all partitions. */
  heal(): void {
    this.network.heal();
  }

  /** Resets every connection between two nodes. They may reconnect at once. */
  reset(a: string, b: string): void {
    this.network.reset(this.#machineOf(a), this.#machineOf(b));
  }

  /** Changes the conditions between two nodes in both directions. */
  link(a: string, b: string, conditions: Partial<LinkConditions>): void {
    this.network.setConditions(this.#machineOf(a), this.#machineOf(b), conditions);
    this.network.setConditions(this.#machineOf(b), this.#machineOf(a), conditions);
  }

  /** Advances virtual time by `ms`. */
  run(ms: number): Promise<void> {
    this.#called(`sim.run(${ms})`);
    return new Promise((resolve) => {
      this.scheduler.after(ms, () => resolve());
    });
  }

  /**
   * Advances time until a condition holds. It is checked after every event.
   * @throws `timeout` after `maxMs` (default 60 s).
   */
  until(condition: () => boolean, maxMs: number = defaultUntilMs): Promise<void> {
    const origin = this.#called("sim.until()");
    return new Promise((resolve, reject) => {
      if (condition()) return resolve();
      const forget = () => {
        timer[Symbol.dispose]();
        this.#watchers = this.#watchers.filter((other) => other !== watcher);
      };
      const failed = (error: unknown) => {
        forget();
        reject(error);
      };
      const watcher: Watcher = {
        condition,
        met: () => {
          forget();
          resolve();
        },
        failed,
      };
      const timer = this.scheduler.after(maxMs, () => {
        const what = condition.toString().replaceAll(/\s+/g, " ").slice(0, 200);
        failed(
          new MycnetError(
            "timeout",
            `condition not met within ${maxMs} virtual ms: ${what}, at ${callSite(origin)}`,
          ),
        );
      });
      this.#watchers.push(watcher);
    });
  }

  /**
   * Calls `listener` whenever a node passes `host.mark?.(name)`, until the result is disposed of. To
   * strike at a mark, note the node in the listener, and wait for that with {@linkcode until}.
   */
  onMark(listener: (name: string, node: SimNode) => void): Disposable {
    this.#markListeners.add(listener);
    return { [Symbol.dispose]: () => void this.#markListeners.delete(listener) };
  }

  /** Writes a line to the trace, which both runs must agree on and failure reports show. */
  note(text: string): void {
    this.#trace.add(`${this.now.toFixed(3)} script ${text}`);
  }

  /** Labels a promise, so that it is listed if the run hangs. */
  track<T>(what: string, work: Promise<T>): Promise<T> {
    return this.#waits.track(what, this.now, work);
  }

  /** Ends the run with a failure. */
  fail(message: string, cause?: unknown): void {
    const detail = cause === undefined ? "" : `: ${textOf(cause)}`;
    this.#failure ??= {
      error: new MycnetError("simulation_failed", `${message}${detail}`, { cause }),
    };
  }

  /** Internal. The failure that occurred outside the script, if any. */
  get failure(): { readonly error: unknown } | undefined {
    return this.#failure;
  }

  /** Internal. Resolves `until` calls whose conditions now hold. True if there were any. */
  settleWatchers(): boolean {
    let any = false;
    for (const watcher of this.#watchers) {
      try {
        if (!watcher.condition()) continue;
        watcher.met();
      } catch (error) {
        watcher.failed(error);
      }
      any = true;
    }
    return any;
  }

  /** Internal. Describes each pending wait in one line. */
  waiting(): string[] {
    const last = this.#lastCall;
    const after = last === undefined ? "" : `, after ${last.what} at ${callSite(last.origin)}`;
    return [...this.#waits.describe(), `the script${after}`];
  }

  /** Internal. Stops all running nodes, newest first. */
  async stopAll(): Promise<void> {
    for (const node of this.nodes.toReversed()) {
      if (node.state === "running") await node.stop();
    }
  }

  /** Internal. Halts everything immediately. */
  abandon(): void {
    for (const node of this.#nodes.values()) node.abandon();
  }

  /** Returns the host name for the name of a node or a machine. */
  #machineOf(name: string): string {
    return this.#nodes.get(name)?.machine ?? name;
  }

  #machinesOf(names: readonly string[]): string[] {
    return names.map((it) => this.#machineOf(it));
  }

  #node(name: string): SimNode {
    const node = this.#nodes.get(name);
    if (node === undefined) throw new MycnetError("simulation_failed", `unknown node ${name}`);
    return node;
  }

  /** Records the script's call site. Formatting a stack is slow, so only a failure does that. */
  #called(what: string): Error {
    const origin = new Error();
    this.#lastCall = { what, origin };
    return origin;
  }
}

// Labelled waits, so that a hung run can report the promises that never settled.

/** The URL prefixes of the simulator's own stack frames. */
const simulatorUrls = [
  new URL("./", import.meta.url).href,
  new URL("../simulation.ts", import.meta.url).href,
];

/** A registry of pending promises. */
export class Waits {
  readonly #open = new Set<{ readonly what: string; readonly sinceMs: number }>();

  /** Labels a promise until it settles, and returns it. */
  track<T>(what: string, sinceMs: number, work: Promise<T>): Promise<T> {
    const entry = { what, sinceMs };
    this.#open.add(entry);
    const settled = () => void this.#open.delete(entry);
    work.then(settled, settled);
    return work;
  }

  /** Describes each pending promise in one line, oldest first. */
  describe(): string[] {
    return [...this.#open].map(({ what, sinceMs }) => `${what}, since ${sinceMs.toFixed(3)} ms`);
  }
}

/** The first stack frame outside the simulator: `file:line:column`, or `unknown`. */
function callSite(origin: Error): string {
  for (const line of origin.stack?.split("\n").slice(1) ?? []) {
    const place = /\(?((?:file|https?):\/\/[^)\s]+)\)?$/.exec(line.trim())?.[1];
    if (place === undefined) continue;
    const inside = simulatorUrls.some((prefix) => place.startsWith(prefix)) &&
      !place.includes("_test.ts");
    if (!inside) return place;
  }
  return "unknown";
}
