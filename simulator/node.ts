/**
 * A simulated node: one process after another on a machine (clock, disk and host name).
 *
 * Each start creates an incarnation with a new event loop, Host and random stream. A crash kills
 * the loop without notifying the process: none of its code runs again, and its connections end as
 * they would after a kill or a power loss.
 */
import {
  bindMethods,
  databases as databasesCapability,
  type Datagrams,
  datagrams as datagramsCapability,
  type Entry,
  type Host,
  Kernel,
  type KernelOptions,
  MycnetError,
  oneOf,
  option,
  type Plugin,
  sockets as socketsCapability,
  type Store,
  store as storeCapability,
  type Transport,
  transport as transportCapability,
  validateOptions,
} from "../core/mod.ts";
import { Node } from "../core/node/node.ts";
import type { Machine, MachineClock, Network } from "./network.ts";
import { bindNode, registerProcess, runOnLoop } from "./process.ts";
import { simulatedDatabases } from "./databases.ts";
import { databasesOn, type SimDisk, simulatedStore } from "./store.ts";
import { simulatedDatagrams, simulatedSockets } from "./datagrams.ts";
import { Loop } from "./scheduler.ts";
import type { Random } from "./random.ts";
import { SimHost, type SimLogLine } from "./sim_host.ts";
import type { Trace } from "./trace.ts";
import { plainTransport, type SimTransportOptions, simulatedTransport } from "./transport.ts";

/** The minimum interface of a started node. */
export interface Stoppable {
  /** Stops the node gracefully. */
  stop(): Promise<void>;
}

/** Starts a node on a host. Its plugins must have been imported before. */
export type StartNode<T extends Stoppable> = (host: Host, context: NodeContext) => Promise<T>;

/** The context passed to a node's start function, in addition to its Host. */
export interface NodeContext {
  /** The node's name, which is also its host name unless it was given a `machine`. */
  readonly name: string;
  /** The number of times that the node has been started, including this one. */
  readonly incarnation: number;
  /** True on the first node in the run that claims this role, until its disk is wiped. */
  claims(role: string): boolean;
  /**
   * A simulated transport for nodes that configure none: `{ bindAddress?: "host:port" | false }`.
   */
  readonly transport: Plugin<Transport>;
  /** Simulated datagrams: `{ bindAddress?: "host:port" }`. */
  readonly datagrams: Plugin<Datagrams>;
  /** This machine's disk as a store plugin; no configuration. */
  readonly store: Plugin<Store>;
  /**
   * Replaces every transport, datagrams, sockets, store and databases plugin with its simulated
   * version, and tracks each setup for hang reports. A plugin always maps to the same replacement,
   * so successive configurations can be compared.
   */
  substitute(entries: readonly Entry[]): Entry[];
  /** Labels a promise, so that it is listed if the run hangs. */
  track<T>(what: string, work: Promise<T>): Promise<T>;
}

/** Options of a simulated crash. */
export interface CrashOptions {
  /**
   * How peers see the crash. `reset`: connections are reset. `clean`: written data arrives, then
   * the connection closes, as after `kill -9`. `silent`: no notification, as after a power loss;
   * all nodes of the machine crash, and dials time out until one restarts. Default `reset`.
   */
  readonly connections?: "reset" | "clean" | "silent";
  /**
   * Whether the store loses unsynced data, as after a power loss. Use false to model a killed
   * process, which loses nothing that it wrote. Default true.
   */
  readonly loseUnsynced?: boolean;
}

/** The state shared by all simulated nodes. */
export interface NodeWorld {
  /** The machine that claimed each role. */
  readonly roles: Map<string, string>;
  /** The network between the nodes. */
  readonly network: Network;
  /** The random source. Each incarnation uses a fork of it. */
  readonly random: Random;
  /** The trace of the run. */
  readonly trace: Trace;
  /** The options of the simulated transports. */
  readonly transport: SimTransportOptions;
  /** Called for every line that a node logs. */
  readonly onLog: (line: SimLogLine) => void;
  /** Called for every mark that a node passes. */
  readonly onMark?: (name: string, node: SimNode) => void;
  /** Labels a promise, so that it is listed if the run hangs. */
  track<T>(what: string, work: Promise<T>): Promise<T>;
}

/** The claimed roles of worlds that bring no table of their own. */
const defaultRoles = new WeakMap<Network, Map<string, string>>();

/** The nodes on each machine. */
const residents = new WeakMap<Machine, SimNode[]>();

/** The lifecycle state of a simulated node. */
export type NodeState = "new" | "starting" | "running" | "stopping" | "stopped" | "crashed";

/** A simulated machine and the node that runs on it. */
export class SimNode<T extends Stoppable = Stoppable> {
  static {
    bindMethods(this);
  }

  readonly #world: NodeWorld;
  readonly #start: StartNode<T>;
  /** The nodes on this machine, including this one. */
  readonly #residents: SimNode[];
  #wasWiped = false;
  #state: NodeState = "new";
  #incarnation = 0;
  #loop: Loop;
  #host: SimHost | undefined;
  #value: T | undefined;
  #crashed: (error: Error) => void = () => {};

  /** Internal. Use `sim.node()`. */
  constructor(
    /** The node's name. */
    readonly name: string,
    /** The machine's clocks, which survive crashes. */
    readonly clock: MachineClock,
    /** The machine's disk, which survives crashes. */
    readonly disk: SimDisk,
    world: NodeWorld,
    start: StartNode<T>,
    /** The host name of the node's machine on the network. */
    readonly machine: string = name,
  ) {
    this.#residents = residents.getOrInsert(world.network.machine(machine), []);
    this.#residents.push(this);
    this.#world = world;
    this.#start = start;
    this.#loop = new Loop(world.network.scheduler, name);
  }

  /** The node's lifecycle state. */
  get state(): NodeState {
    return this.#state;
  }

  /** The number of times that the node has been started. */
  get incarnation(): number {
    return this.#incarnation;
  }

  /** The result of the start function. @throws `closed` unless the node is running. */
  get value(): T {
    if (this.#state !== "running") {
      throw new MycnetError("closed", `node ${this.name} is ${this.#state}`);
    }
    return this.#value!;
  }

  /** The Host of the current incarnation. @throws `closed` before the first start. */
  get host(): Host {
    if (this.#host === undefined) {
      throw new MycnetError("closed", `node ${this.name} has not been started`);
    }
    return this.#host;
  }

  /** Starts the next incarnation. Rejects if starting fails, or with `closed` on a crash. */
  async start(): Promise<void> {
    if (this.#state === "starting" || this.#state === "running" || this.#state === "stopping") {
      throw new MycnetError("simulation_failed", `node ${this.name} is already ${this.#state}`);
    }
    const { network, random, trace, onLog, onMark } = this.#world;
    const { scheduler } = network;
    this.#state = "starting";
    const incarnation = ++this.#incarnation;
    const label = incarnation === 1 ? this.name : `${this.name}#${incarnation}`;
    const loop = this.#loop = new Loop(scheduler, label);
    network.machine(this.machine).up = true;
    this.#note("starts");
    const host = this.#host = new SimHost({
      machine: this.machine,
      addressOf: (name) => network.find(name)?.ip,
      scheduler,
      loop,
      clock: this.clock,
      random: random.fork(label),
      trace,
      onLog,
      onMark: (name) => onMark?.(name, this),
    });
    registerProcess(loop, {
      host,
      random: random.fork(`${label}/globals`),
      guard: (callback) => network.guard(`a timer on ${label}`, callback),
    });
    const crashed = new Promise<never>((_resolve, reject) => this.#crashed = reject);
    const started = runOnLoop(loop, () => this.#start(host, this.#context(loop)));
    started.catch(() => {}); // Prevents an unhandled rejection if the crash comes first.
    try {
      const start = this.#world.track(`start of node "${label}"`, started);
      const value = await Promise.race([start, crashed]);
      if (value instanceof Node) runOnLoop(loop, () => bindNode(value));
      this.#value = value;
      this.#state = "running";
      this.#note("runs");
    } catch (error) {
      if (this.#loop === loop && this.#state === "starting") {
        this.#state = "crashed";
        this.#kill({});
      }
      throw error;
    }
  }

  /** Stops the node gracefully. Rejects if its `stop` fails, or with `closed` on a crash. */
  async stop(): Promise<void> {
    const value = this.value;
    const loop = this.#loop;
    this.#state = "stopping";
    const crashed = new Promise<never>((_resolve, reject) => this.#crashed = reject);
    const stopped = runOnLoop(loop, () => value.stop());
    stopped.catch(() => {});
    try {
      await Promise.race([
        this.#world.track(`stop of node "${loop.label}"`, stopped),
        crashed,
      ]);
    } finally {
      if (this.#loop === loop && this.#state === "stopping") {
        this.#state = "stopped";
        this.#note("stopped");
        this.#kill({ connections: "clean", loseUnsynced: false });
      }
    }
  }

  /** Crashes the node immediately. A no-op if it is not running. */
  crash(options: CrashOptions = {}): void {
    validateOptions("crash", options, {
      connections: oneOf(["reset", "clean", "silent"]),
      loseUnsynced: option.boolean,
    });
    if (!this.#loop.alive) return;
    const victims = options.connections === "silent" ? this.#residents : [this];
    for (const node of victims) node.#crash(options);
  }

  /** Deletes the node's files and databases. A running node is crashed first. */
  wipe(): void {
    this.crash();
    this.#note("loses its disk");
    this.disk.erase();
    this.#wasWiped = true;
  }

  #crash(options: CrashOptions): void {
    if (!this.#loop.alive || this.#incarnation === 0) return;
    this.#note(`crashes ${options.connections ?? "reset"}`);
    this.#state = "crashed";
    this.#kill(options);
    this.#crashed(new MycnetError("closed", `node ${this.name} crashed`));
  }

  /** Silently halts the node at the end of a run. */
  abandon(): void {
    this.#loop.kill();
    databasesOn(this.disk)[Symbol.dispose]();
  }

  /** Pauses the node's event loop for `ms`. */
  pause(ms: number): void {
    this.#note(`pauses ${ms} ms`);
    this.#loop.pause(ms);
  }

  #kill({ connections = "reset", loseUnsynced = true }: CrashOptions): void {
    const machine = this.#world.network.machine(this.machine);
    this.#loop.kill();
    this.#value = undefined;
    const survives = (loop: Loop | undefined): boolean =>
      this.#residents.some((it) => it !== this && it.#loop === loop);
    for (const end of [...machine.ends]) {
      if (survives(end.loop)) continue;
      if (connections === "reset") end.reset();
      else if (connections === "clean") end.orphan();
      else end.abandon();
    }
    for (const ports of [machine.listeners, machine.sockets]) {
      for (const [port, { loop }] of ports) if (!survives(loop)) ports.delete(port);
    }
    machine.up = connections !== "silent";
    this.disk.crash(loseUnsynced);
  }

  #context(loop: Loop): NodeContext {
    const { network, transport } = this.#world;
    const place = { network, machine: network.machine(this.machine), loop };
    const track = <V>(what: string, work: Promise<V>) =>
      this.#world.track(`node "${loop.label}": ${what}`, work);
    const simulated = (plugin: Plugin<unknown>): Plugin<unknown> => {
      switch (plugin.provides.id) {
        case transportCapability.id:
          if (plugin.name === "relay") return plugin; // It uses links, not sockets.
          return simulatedTransport(plugin, place, transport);
        case datagramsCapability.id:
          return simulatedDatagrams(place, plugin);
        case socketsCapability.id:
          return simulatedSockets(place, plugin);
        case storeCapability.id:
          return simulatedStore(this.disk, loop, plugin);
        case databasesCapability.id:
          return simulatedDatabases(databasesOn(this.disk), plugin);
        default:
          return plugin;
      }
    };
    const known = new Map<Plugin<unknown>, Map<string, Plugin<unknown>>>();
    const substitute = ({ id, plugin, ...rest }: Entry): Entry => {
      let byId = known.get(plugin);
      if (byId === undefined) known.set(plugin, byId = new Map());
      let standIn = byId.get(id);
      if (standIn === undefined) {
        byId.set(id, standIn = withTrackedSetup(id, simulated(plugin), track));
      }
      return { ...rest, id, plugin: standIn };
    };
    const roles = this.#world.roles ?? defaultRoles.getOrInsert(network, new Map());
    return {
      name: this.name,
      incarnation: this.#incarnation,
      claims: (role) => !this.#wasWiped && roles.getOrInsert(role, this.name) === this.name,
      transport: simulatedTransport(plainTransport, place, transport),
      datagrams: simulatedDatagrams(place),
      store: simulatedStore(this.disk, loop),
      substitute: (entries) => entries.map(substitute),
      track,
    };
  }

  #note(what: string): void {
    const { trace, network } = this.#world;
    trace.add(`${network.scheduler.now.toFixed(3)} ${this.#loop.label} ${what}`);
  }
}

/** Wraps a plugin so that its pending setup is listed in hang reports. */
function withTrackedSetup(
  id: string,
  plugin: Plugin<unknown>,
  track: NodeContext["track"],
): Plugin<unknown> {
  return {
    name: plugin.name,
    summary: plugin.summary,
    provides: plugin.provides,
    needs: plugin.needs,
    parse: (config) => plugin.parse(config),
    schema: () => plugin.schema(),
    permissions: (config) => plugin.permissions(config),
    setup(scope) {
      const value = plugin.setup(scope);
      return value instanceof Promise ? track(`setup of plugin "${id}"`, value) : value;
    },
  };
}

/** A kernel that runs on a simulated machine. */
export interface KernelNode {
  /** The kernel that runs the plugins. */
  readonly kernel: Kernel;
  /** Stops all plugins. */
  stop(): Promise<void>;
}

/** Starts a kernel with these plugins; transports, datagrams and stores among them are simulated. */
export function kernelNode(
  entries: readonly Entry[],
  options?: KernelOptions,
): StartNode<KernelNode> {
  return async (host, context) => {
    const kernel = new Kernel(host, options);
    await kernel.apply(context.substitute(entries));
    return { kernel, stop: () => kernel.stop() };
  };
}
