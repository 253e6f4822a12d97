/** Sends the workloads' requests. They cost CPU time, so most come in bursts around an operation. */
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import type { Cluster } from "./cluster.ts";
import type { Health } from "./health.ts";
import type { LifeState } from "./state.ts";

/** Runs a request inside a handler, so that it is work in flight when that node drains. */
const front = defineService("front", {
  version: 1,
  methods: { request: { input: z.object({ name: z.string(), id: z.string() }), output: z.void() } },
});
const burstMs = 300;
/** The time between requests outside of bursts, in ms. */
const trickleMs = 1000;
/** The time after which a request counts as hanging, in ms. */
const hangMs = 120_000;

interface Dependencies extends LifeState {
  readonly cluster: Cluster;
  readonly health: Health;
}

export class Load {
  readonly #life: Dependencies;
  readonly #pending = new Set<string>();
  #timer: ReturnType<typeof setInterval> | undefined;
  #requests = 0;

  constructor(life: Dependencies) {
    this.#life = life;
  }

  serve(node: Node): void {
    node.serve(front, { request: ({ name, id }) => this.#request(node, name, id) });
  }

  resume(): void {
    const { sim, workloads } = this.#life;
    this.#timer = setInterval(() => this.#send(sim.random.pick([...workloads.keys()])), trickleMs);
  }

  /** Stops the load, and waits for the requests in flight. */
  async pause(): Promise<void> {
    clearInterval(this.#timer);
    await this.#life.eventually("requests hang", hangMs, () => [...this.#pending]);
  }

  /** Sends a request of each workload within the next moment, if given through that node. */
  burst(through?: Node): void {
    for (const name of this.#life.workloads.keys()) void this.#send(name, through);
  }

  /** Starts a burst, and returns in the middle of it. */
  async rush(through?: Node): Promise<void> {
    const { sim } = this.#life;
    this.burst(through);
    await sim.run(sim.random.below(burstMs / 2));
  }

  async #send(name: string, through?: Node): Promise<void> {
    const { sim, cluster, health } = this.#life;
    const id = `${name}-${++this.#requests}`;
    this.#pending.add(id);
    await sim.run(sim.random.below(burstMs));
    const isGiven = through !== undefined && cluster.isServing(through);
    const node = isGiven ? through : sim.random.pick(cluster.serving).value;
    const isNested = !isGiven && sim.random.chance(0.3);
    const beganMs = sim.now;
    try {
      const answer = isNested
        ? node.client(front).request({ name, id }, { timeout: "30s" })
        : this.#request(node, name, id);
      await cluster.whileAlive(node, answer);
    } catch (error) {
      // A caller outside any handler ends with its own process.
      if (!cluster.isServing(node)) return;
      const route = `${node.id}${isNested ? " and a handler" : ""}`;
      const problem = `request ${id}, sent through ${route} at ${Math.round(beganMs)} ms, failed`;
      health.explainFailure(problem, beganMs, error);
    } finally {
      this.#pending.delete(id);
    }
  }

  async #request(node: Node, name: string, id: string): Promise<void> {
    await this.#life.workloads.get(name)!.request?.(node, id);
  }
}
