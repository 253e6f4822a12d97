/** Sends the workloads' requests. They cost CPU time, so most come in bursts around an operation. */
import { z } from "zod";
import { withoutCallContext } from "../../../core/mod.ts";
import { defineService, type Node } from "../../../mod.ts";
import type { Cluster } from "./cluster.ts";
import type { Failure } from "./faults.ts";
import type { Health } from "./health.ts";
import type { LifeState } from "./state.ts";
import { failovers } from "./workload.ts";

/** Runs a request inside a handler, so that it is work in flight when that node drains. */
const front = defineService("front", {
  version: 1,
  methods: { request: { input: z.object({ name: z.string(), id: z.string() }), output: z.void() } },
});
const burstMs = 300;
/** The requests in a burst of a workload that runs alone, so that they meet each other. */
const soleWeight = 5;
/** The time between requests outside of bursts, in ms. */
const trickleMs = 500;
/** The time after which a request counts as hanging, in ms. */
const hangMs = 120_000;

interface Dependencies extends LifeState {
  readonly cluster: Cluster;
  readonly health: Health;
}

export class Load {
  readonly #life: Dependencies;
  readonly #pending = new Set<string>();
  /** The machines that each request in a handler needs. The handler adds its own. */
  readonly #handlerMachines = new Map<string, string[]>();
  #timer: ReturnType<typeof setInterval> | undefined;
  #requests = 0;
  #attempts = 0;
  #failures = 0;

  constructor(life: Dependencies) {
    this.#life = life;
  }

  get summary(): string {
    return `${this.#attempts} requests, ${this.#failures} excused failures`;
  }

  /** The name of each workload, as often as its weight says. */
  get #mix(): string[] {
    const { workloads } = this.#life;
    if (workloads.size === 1) return Array(soleWeight).fill(workloads.keys().next().value);
    return [...workloads].flatMap(([name, { weight = 1 }]) => Array(weight).fill(name));
  }

  serve(node: Node): void {
    node.serve(front, { request: ({ name, id }) => this.#request(node, name, id) });
  }

  resume(): void {
    const { sim } = this.#life;
    this.#timer = setInterval(() => this.#send(sim.random.pick(this.#mix)), trickleMs);
  }

  /** Stops the load, and waits for the requests in flight. */
  async pause(): Promise<void> {
    clearInterval(this.#timer);
    await this.#life.eventually("requests hang", hangMs, () => [...this.#pending]);
  }

  /** Sends requests of each workload within the next moment, if given through that node. */
  burst(through?: Node): void {
    for (const name of this.#mix) void this.#send(name, through);
  }

  /** Starts a burst, and returns in the middle of it. */
  async rush(through?: Node): Promise<void> {
    const { sim } = this.#life;
    this.burst(through);
    await sim.run(sim.random.below(burstMs / 2));
  }

  /** Starts a request through every node, outside of the handler that may be calling this. */
  everywhere(what: string, request: (node: Node) => Promise<unknown>): void {
    for (const { value: node } of this.#life.cluster.serving) {
      void withoutCallContext(() => this.#attempt(what, node, () => request(node)));
    }
  }

  /** Makes a request through a node, and fails the life unless it succeeds or a fault excuses it. */
  async #attempt(
    what: string,
    node: Node,
    request: () => Promise<unknown>,
    { machines = [], failoverMs }: Partial<Failure> = {},
  ): Promise<void> {
    const { sim, cluster, health } = this.#life;
    const beganMs = sim.now;
    const label = `${what}, sent through ${node.id} at ${Math.round(beganMs)} ms`;
    this.#attempts++;
    this.#pending.add(label);
    try {
      await cluster.whileAlive(node, request());
    } catch (error) {
      // A caller outside any handler ends with its own process.
      if (!cluster.isServing(node)) return;
      this.#failures++;
      const failure = { beganMs, machines: [cluster.machineOf(node), ...machines], failoverMs };
      health.explainFailure(`${label}, failed`, failure, error);
    } finally {
      this.#pending.delete(label);
    }
  }

  async #send(name: string, through?: Node): Promise<void> {
    const { sim, cluster, workloads } = this.#life;
    const { failoverMs, needsWorker } = workloads.get(name)!;
    const machines = needsWorker ? [cluster.worker.machine] : [];
    const id = `${name}-${++this.#requests}`;
    this.#pending.add(id);
    await sim.run(sim.random.below(burstMs));
    this.#pending.delete(id);
    const isGiven = through !== undefined && cluster.isServing(through);
    const node = isGiven ? through : sim.random.pick(cluster.serving).value;
    if (isGiven || sim.random.chance(0.7)) {
      const request = () => this.#request(node, name, id);
      return await this.#attempt(id, node, request, { machines, failoverMs });
    }
    this.#handlerMachines.set(id, machines);
    const request = () => node.client(front).request({ name, id }, { timeout: "30s" });
    const terms = { machines, failoverMs: Math.max(failoverMs ?? 0, failovers.link) };
    await this.#attempt(`${id} in a handler`, node, request, terms);
  }

  async #request(node: Node, name: string, id: string): Promise<void> {
    this.#handlerMachines.get(id)?.push(this.#life.cluster.machineOf(node));
    await this.#life.workloads.get(name)?.request?.(node, id);
  }
}
