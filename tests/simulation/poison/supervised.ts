/** Nodes whose handlers can kill their process, and a supervisor that restarts them. */
import type { Node } from "../../../mod.ts";
import {
  type CrashOptions,
  type SimNode,
  simulatedNode,
  type Simulation,
  type StartNode,
} from "../../../simulation.ts";

/** The supervisor gives up after this many crashes, so that an endless loop ends its test. */
const maxCrashes = 12;

/** What a node's program gets. */
export interface Program {
  readonly node: Node;
  /** Kills the process, as running out of memory does. Never resolves. */
  die(): Promise<never>;
  sleep(ms: number): Promise<void>;
}

interface SupervisedOptions {
  /** The nodes that run the program. They are the seeds, and the first three are Raft voters. */
  readonly hosts: readonly string[];
  readonly raft?: boolean;
  readonly connections?: CrashOptions["connections"];
  readonly restartMs?: number;
}

/** A cluster under a supervisor. */
export class Supervised {
  /** The nodes that a handler has killed, in order. */
  readonly crashes: string[] = [];
  readonly hosts: SimNode<Node>[] = [];
  readonly #sim: Simulation;
  readonly #options: SupervisedOptions;

  constructor(sim: Simulation, options: SupervisedOptions) {
    this.#sim = sim;
    this.#options = options;
  }

  /** Starts the hosts. */
  async start(program: (program: Program) => void): Promise<this> {
    const plain = this.#plain();
    const start: StartNode<Node> = async (host, context) => {
      const node = await plain(host, context);
      program({ node, die: () => this.#kill(node.id), sleep: (ms) => host.sleep(ms) });
      return node;
    };
    for (const id of this.#options.hosts) this.hosts.push(await this.#sim.node(id, start));
    await this.#sim.run(this.#options.raft ? 15_000 : 2000);
    return this;
  }

  /** Starts a node that runs no handlers, and so never dies. */
  async caller(id: string): Promise<Node> {
    const { value } = await this.#sim.node(id, this.#plain({ type: "rhizomorph" }));
    await this.#sim.run(3000);
    return value;
  }

  /** Returns the log lines whose message matches, as JSON. */
  logged(message: RegExp): string[] {
    return this.#sim.logs.filter((it) => message.test(it.message)).map((it) => JSON.stringify(it));
  }

  #plain(node = {}): StartNode<Node> {
    const { hosts, raft = false } = this.#options;
    const seeds = hosts.map((it) => `${it}:7000`);
    return simulatedNode({ node, plugins: { raft, static: { seeds } } });
  }

  #kill(id: string): Promise<never> {
    const { connections, restartMs = 2000 } = this.#options;
    const sim = this.#sim;
    if (this.hosts.some((it) => it.name === id && it.state === "crashed")) {
      return new Promise(() => {});
    }
    sim.crash(id, { connections });
    if (this.crashes.push(id) < maxCrashes) {
      sim.scheduler.after(restartMs, () => void sim.restart(id));
    }
    return new Promise(() => {});
  }
}
