/** The machines and processes of a life. A fault may end a process during any method here. */
import type { MycnetConfig, Node } from "../../../mod.ts";
import { type CrashOptions, type SimNode, simulatedNode } from "../../../simulation.ts";
import type { Ledgers } from "./ledger.ts";
import type { LifeState } from "./state.ts";
import { type Change, withChanges } from "./settings.ts";

export type Member = SimNode<Node>;

/** One run of a node. */
interface Process {
  /** Its configuration, without the operator's changes. */
  config: MycnetConfig;
  readonly ended: PromiseWithResolvers<undefined>;
  state: "running" | "stopping" | "ended";
}

const isDown = ({ state }: Member) => state === "stopped" || state === "crashed";

interface Dependencies extends LifeState {
  readonly ledgers: Ledgers;
  readonly load: { serve(node: Node): void };
}

export class Cluster {
  /** The full nodes that belong to the cluster, oldest first. */
  readonly hosts: Member[] = [];
  /** A worker node that hosts nothing, and runs for the whole life. */
  worker!: Member;
  /** The release of the application that a node gets when it starts. */
  release = 1;
  /** The operator's edits of the configuration file, which all nodes share. */
  readonly changes: Change[] = [];
  readonly #life: Dependencies;
  readonly #processes = new WeakMap<Node, Process>();
  readonly #latest = new Map<string, Process>();
  readonly #addresses = new Map<string, string>();
  #maxDiskDelayMs = 2;

  constructor(life: Dependencies) {
    this.#life = life;
  }

  get members(): Member[] {
    return [...this.hosts, this.worker];
  }

  /** The nodes that run and have not begun to drain or stop. */
  get serving(): Member[] {
    return this.members.filter((it) => it.state === "running" && this.isServing(it.value));
  }

  /** The addresses of the full nodes. */
  get seeds(): string[] {
    return this.hosts.map((it) => this.#addresses.get(it.name)!);
  }

  /** Picks a full node that has a process. */
  anyHost(): Member {
    return this.#life.sim.random.pick(this.hosts.filter((it) => !isDown(it)));
  }

  isServing(node: Node): boolean {
    return !node.draining && !node.leaving && this.#processes.get(node)!.state === "running";
  }

  /** Returns the result of `work`, or undefined if the node's process ends first. */
  whileAlive<T>(node: Node, work: Promise<T>): Promise<T | undefined> {
    return Promise.race([work, this.#processes.get(node)!.ended.promise]);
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

  /** Starts a full node with an empty disk, by default on a new machine. */
  async addHost(machine?: string): Promise<Member> {
    const host = await this.#add(`n${this.#addresses.size + 1}`, "sclerotia", machine);
    this.hosts.push(host);
    return host;
  }

  async addWorker(): Promise<void> {
    this.worker = await this.#add("web", "rhizomorph");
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

  /** Stops a node as SIGTERM does. */
  async stop(host: Member): Promise<void> {
    const node = await this.whenRunning(host);
    this.#life.note(`${host.name} stops`);
    const process = this.#processes.get(node)!;
    process.state = "stopping";
    await this.whileAlive(node, host.stop());
    this.#end(host, process);
  }

  /** Crashes a node, and returns it with those that a power loss has taken along. */
  async crash(host: Member, options: CrashOptions): Promise<Member[]> {
    const { sim, ledgers } = this.#life;
    await sim.until(() => sim.nodes.every((it) => it.state !== "starting"));
    const before = this.hosts.filter((it) => !isDown(it));
    host.crash(options);
    const victims = before.filter(isDown);
    for (const victim of victims) {
      this.#life.note(`${victim.name} crashes (${options.connections})`);
      this.#end(victim, this.#latest.get(victim.name)!);
      ledgers.allowLoss("crash", (write) => write.onlyOn === victim.name);
    }
    return victims;
  }

  /** Deletes a stopped node for good. */
  discard(host: Member): void {
    this.#life.note(`${host.name} is deleted`);
    this.hosts.splice(this.hosts.indexOf(host), 1);
    host.wipe();
  }

  #end(host: Member, process: Process): void {
    if (process.state === "ended") return;
    process.state = "ended";
    process.ended.resolve(undefined);
    this.#life.ledgers.noteLostMemory(host.machine);
  }

  async #add(name: string, type: "sclerotia" | "rhizomorph", machine = name): Promise<Member> {
    const { sim } = this.#life;
    const offset = sim.nodes.filter((it) => it.machine === machine).length;
    this.#addresses.set(name, `${machine}:${7000 + offset}`);
    const member = await sim.node(name, async (host, context) => {
      this.#life.note(`${name} starts release ${this.release} at ${this.#addresses.get(name)}`);
      const config: MycnetConfig = {
        node: { type, bindAddress: `0.0.0.0:${7000 + offset}` },
        plugins: {
          file: {},
          raft: { bootstrap: context.claims("founder") },
          swim: { insecure: true, bindAddress: `0.0.0.0:${7946 + offset}` },
          static: { seeds: this.seeds },
          policy: { allow: [{ nodes: ["web"], read: ["sessions"] }] },
          replication: { tracking: "comparison" },
          "memory-exchange": { maxConnectionsPerNode: 1 },
        },
      };
      const node = await simulatedNode(withChanges(config, this.changes))(host, context);
      const process: Process = { config, ended: Promise.withResolvers(), state: "running" };
      this.#processes.set(node, process);
      this.#latest.set(name, process);
      this.#runApplication(node);
      return node;
    }, { machine });
    member.disk.delayMs = sim.random.below(this.#maxDiskDelayMs + 1);
    return member;
  }

  #runApplication(node: Node): void {
    const isHost = node.self.type === "sclerotia";
    for (const workload of this.#life.workloads.values()) {
      if (isHost) workload.host?.(node, this.release);
      workload.start?.(node);
    }
    if (isHost) this.#life.load.serve(node);
  }
}
