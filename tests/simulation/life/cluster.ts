/** The machines and processes of a life. A fault may end a process during any method here. */
import type { MycnetConfig, Node } from "../../../mod.ts";
import { type CrashOptions, type SimNode, simulatedNode } from "../../../simulation.ts";
import { Processors } from "../overload.ts";
import type { Ledgers } from "./ledger.ts";
import type { LifeState } from "./state.ts";
import { workerRights } from "./setting_values.ts";
import { type Change, withChanges } from "./settings.ts";

export type Member = SimNode<Node>;

type HostType = "sclerotia" | "rhizomorph";

/** One run of a node. */
interface Process {
  /** Its configuration, without the operator's changes. */
  config: MycnetConfig;
  readonly ended: PromiseWithResolvers<undefined>;
  state: "running" | "stopping" | "ended";
  /** When its latest reload ended. Infinite during one. */
  reloadedAtMs: number;
  /** Its entries in the record of faults, which last until the node starts again or is deleted. */
  readonly absences: DisposableStack;
}

const isDown = ({ state }: Member) => state === "stopped" || state === "crashed";

interface Dependencies extends LifeState {
  readonly ledgers: Ledgers;
  readonly load: { serve(node: Node): void };
}

export class Cluster {
  /** The full nodes and workers that host the application, oldest first. */
  readonly hosts: Member[] = [];
  /** A worker node that hosts nothing, and runs for the whole life. */
  worker!: Member;
  /** The release of the application that a node gets when it starts. */
  release = 1;
  /** The operator's edits of the configuration file, which all nodes share. */
  readonly changes: Change[] = [];
  readonly processors: Processors;
  readonly #life: Dependencies;
  readonly #processes = new WeakMap<Node, Process>();
  readonly #latest = new Map<string, Process>();
  readonly #addresses = new Map<string, string>();
  readonly #types = new Map<string, HostType>();
  #maxDiskDelayMs = 2;
  #nat: Disposable | undefined;

  constructor(life: Dependencies) {
    this.#life = life;
    this.processors = new Processors(life.sim);
  }

  get members(): Member[] {
    return [...this.hosts, this.worker];
  }

  get fullNodes(): Member[] {
    return this.hosts.filter((it) => this.typeOf(it) === "sclerotia");
  }

  /** The nodes that run and have not begun to drain or stop. */
  get serving(): Member[] {
    return this.members.filter((it) => it.state === "running" && this.isServing(it.value));
  }

  /** The addresses of the full nodes. */
  get seeds(): string[] {
    return this.fullNodes.map((it) => this.#addresses.get(it.name)!);
  }

  /** Picks a host, if possible one that has a process. */
  anyHost(among: readonly Member[] = this.hosts): Member {
    const alive = among.filter((it) => !isDown(it));
    return this.#life.sim.random.pick(alive.length > 0 ? alive : among);
  }

  anyFullNode(): Member {
    return this.anyHost(this.fullNodes);
  }

  typeOf(member: Member): HostType {
    return this.#types.get(member.name)!;
  }

  machineOf(node: Node): string {
    return this.#life.sim.nodes.find((it) => it.name === node.id)!.machine;
  }

  isServing(node: Node): boolean {
    if (node.draining || node.leaving || node.restarting) return false;
    return this.#processes.get(node)!.state === "running";
  }

  /** Returns the result of `work`, or undefined if the node's process ends first. */
  whileAlive<T>(node: Node, work: Promise<T>): Promise<T | undefined> {
    return Promise.race([work, this.#processes.get(node)!.ended.promise]);
  }

  /** Has a node reload a configuration. */
  async reload(node: Node, config: MycnetConfig): Promise<void> {
    const process = this.#processes.get(node)!;
    process.reloadedAtMs = Infinity;
    try {
      await node.reconfigure(config);
    } finally {
      process.reloadedAtMs = this.#life.sim.now;
    }
  }

  /** True if a node's process has served since a time, and has not reloaded. */
  isUninterrupted(node: Node, sinceMs: number): boolean {
    return this.isServing(node) && this.#processes.get(node)!.reloadedAtMs < sinceMs;
  }

  /** Returns the configuration file as a node would read it now. */
  configOf(node: Node): MycnetConfig {
    return withChanges(this.#processes.get(node)!.config, this.changes);
  }

  /** Replaces the seeds in every node's configuration. Otherwise they are those of its start. */
  updateSeeds(): void {
    const change = { path: ["plugins", "static", "seeds"], value: this.seeds };
    for (const process of this.#latest.values()) {
      process.config = withChanges(process.config, [change]);
    }
  }

  /** Makes the network slow, and the disks of further nodes. */
  slowDown(): void {
    this.#life.sim.network.setDefault({ bytesPerSecond: 1_000_000 });
    this.#maxDiskDelayMs = 15;
  }

  /** Starts a host with an empty disk, by default on a new machine. */
  async addHost(type: HostType = "sclerotia", machine?: string): Promise<Member> {
    const host = await this.#add(`n${this.#addresses.size + 1}`, type, machine);
    this.hosts.push(host);
    return host;
  }

  async addWorker(): Promise<void> {
    this.worker = await this.#add("web", "rhizomorph");
  }

  /** From now on the worker can only dial out. */
  putWorkerBehindNat(): void {
    this.#nat ??= this.#life.sim.nat("web");
  }

  /** Waits until a node runs, in case a fault has ended it. */
  async whenRunning(member: Member): Promise<Node> {
    while (member.state !== "running") await this.#life.sim.run(100);
    return member.value;
  }

  /** Starts a node, unless it already runs or was discarded. */
  async start(host: Member): Promise<void> {
    if (!isDown(host) || !this.hosts.includes(host)) return;
    await host.start();
  }

  /** Notes that a node is about to drain or stop. */
  withdraw(node: Node): void {
    const cause = node.restarting ? "restart" : "stop";
    const absence = this.#life.faults.withdraw(this.machineOf(node), cause);
    this.#processes.get(node)!.absences.use(absence);
  }

  /** Stops a node as SIGTERM does. */
  async stop(host: Member): Promise<void> {
    const node = await this.whenRunning(host);
    this.#life.note(`${host.name} stops`);
    const process = this.#processes.get(node)!;
    process.state = "stopping";
    this.withdraw(node);
    await this.whileAlive(node, host.stop());
    this.#end(host, process);
  }

  /** Crashes a node, and returns it with those that a power loss has taken along. */
  async crash(host: Member, options: CrashOptions): Promise<Member[]> {
    const { sim, ledgers, faults } = this.#life;
    await sim.until(() => sim.nodes.every((it) => it.state !== "starting"));
    const before = this.hosts.filter((it) => !isDown(it));
    host.crash(options);
    const victims = before.filter(isDown);
    for (const victim of victims) {
      this.#life.note(`${victim.name} crashes (${options.connections})`);
      const process = this.#latest.get(victim.name)!;
      process.absences.use(faults.impair(victim.machine));
      ledgers.allowLoss("crash", (write) => write.onlyOn === victim.name);
      this.#end(victim, process);
    }
    return victims;
  }

  /** Deletes a stopped node for good. */
  discard(host: Member): void {
    this.#life.note(`${host.name} is deleted`);
    this.hosts.splice(this.hosts.indexOf(host), 1);
    this.#latest.get(host.name)!.absences.dispose();
    host.wipe();
    this.#life.ledgers.noteLostMemory(host.machine, false);
  }

  /** Starts a node again that has exited for a restart, as systemd does. */
  async #supervise(node: Node): Promise<void> {
    const { sim } = this.#life;
    const process = this.#processes.get(node)!;
    await sim.until(() => node.restarting || process.state !== "running", Number.MAX_SAFE_INTEGER);
    if (process.state !== "running") return;
    this.withdraw(node);
    await node.closed;
    const host = this.hosts.find((it) => it.state === "running" && it.value === node);
    if (host === undefined) return;
    await this.stop(host);
    await sim.run(200 + sim.random.below(2000));
    if (host.state === "stopped") await this.start(host);
  }

  #end(host: Member, process: Process): void {
    if (process.state === "ended") return;
    process.state = "ended";
    process.ended.resolve(undefined);
    this.#life.ledgers.noteLostMemory(host.machine, host.state !== "crashed");
  }

  async #add(name: string, type: HostType, machine = name): Promise<Member> {
    const { sim } = this.#life;
    const offset = sim.nodes.filter((it) => it.machine === machine).length;
    this.#addresses.set(name, `${machine}:${7000 + offset}`);
    this.#types.set(name, type);
    const member = await sim.node(name, async (host, context) => {
      this.#life.note(`${name} starts release ${this.release} at ${this.#addresses.get(name)}`);
      const config: MycnetConfig = {
        node: { type, supervised: true, bindAddress: `0.0.0.0:${7000 + offset}` },
        plugins: {
          file: {},
          relay: {},
          raft: { bootstrap: context.claims("founder") },
          swim: { insecure: true, bindAddress: `0.0.0.0:${7946 + offset}` },
          static: { seeds: this.seeds },
          policy: { allow: workerRights },
          replication: { tracking: "comparison" },
          "memory-exchange": { maxConnectionsPerNode: 1 },
        },
      };
      this.processors.attach(name, host);
      const node = await simulatedNode(withChanges(config, this.changes))(host, context);
      const process: Process = {
        config,
        ended: Promise.withResolvers(),
        state: "running",
        reloadedAtMs: -Infinity,
        absences: new DisposableStack(),
      };
      this.#latest.get(name)?.absences.dispose();
      this.#processes.set(node, process);
      this.#latest.set(name, process);
      this.#runApplication(node);
      void this.#supervise(node);
      return node;
    }, { machine });
    member.disk.delayMs = sim.random.below(this.#maxDiskDelayMs + 1);
    return member;
  }

  #runApplication(node: Node): void {
    const isHost = node.id !== "web";
    for (const workload of this.#life.workloads.values()) {
      if (isHost) workload.host?.(node, this.release);
      workload.start?.(node);
    }
    if (isHost) this.#life.load.serve(node);
  }
}
