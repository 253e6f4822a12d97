/** Two callers, and supervised workers of 1, 4 and 16 places whose calls take a minute. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

const renderMs = 60_000;
const places = { small: 1, medium: 4, large: 16 };
const allPlaces = places.small + places.medium + places.large;

const renderer = defineService("renderer", {
  version: 1,
  methods: { render: { input: z.int(), output: z.void(), idempotent: true } },
});

/** Starts a node that comes back after a restart, and runs `program` at each start. */
export function startSupervised(
  sim: Simulation,
  name: string,
  type: "sclerotia" | "rhizomorph",
  program: (node: Node) => unknown = () => {},
): Promise<SimNode<Node>> {
  const plugins = { static: { seeds: ["hub:7000"] }, raft: true };
  const start = simulatedNode({ node: { type, supervised: true }, plugins });
  return sim.node(name, async (host, context) => {
    const node = await start(host, context);
    program(node);
    void node.closed.then(() => node.restarting ? sim.restart(name) : undefined);
    return node;
  });
}

export class RenderFarm {
  readonly callers: SimNode<Node>[] = [];
  /** The most calls that each worker has run at once. */
  readonly peaks: Record<string, number> = {};
  readonly #sim: Simulation;
  readonly #starts: number[] = [];
  #running = 0;
  #ids = 0;

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  static async start(sim: Simulation): Promise<RenderFarm> {
    const farm = new RenderFarm(sim);
    farm.callers.push(await startSupervised(sim, "hub", "sclerotia"));
    farm.callers.push(await startSupervised(sim, "web", "rhizomorph"));
    for (const [name, concurrency] of Object.entries(places)) {
      await startSupervised(sim, name, "rhizomorph", (node) => farm.#serve(node, concurrency));
    }
    await sim.run(5000);
    return farm;
  }

  /** Makes calls from both callers at once. Returns the errors. */
  async render(count: number, timeout = "1h"): Promise<string[]> {
    const calls = Array.from({ length: count }, (_, at) => {
      const { render } = this.callers[at % 2].value.client(renderer);
      return render(this.#ids++, { timeout }).then(() => [], (error) => [String(error)]);
    });
    return (await Promise.all(calls)).flat();
  }

  /** Returns the mean share of the places that are in use. */
  async measureUsage(ms: number): Promise<number> {
    const samples = ms / 100;
    let used = 0;
    for (let sample = 0; sample < samples; sample++) {
      await this.#sim.run(100);
      used += this.#running;
    }
    return used / samples / allPlaces;
  }

  assertEachRanOnce(): void {
    const ids = Array.from({ length: this.#ids }, (_, id) => id);
    assert.deepEqual(this.#starts.toSorted((a, b) => a - b), ids);
  }

  #serve(node: Node, concurrency: number): void {
    const name = node.id;
    let running = 0;
    node.serve(renderer, {
      render: async (id) => {
        this.#starts.push(id);
        this.#running++;
        running++;
        this.peaks[name] = Math.max(this.peaks[name] ?? 0, running);
        await this.#sim.run(renderMs);
        running--;
        this.#running--;
      },
    }, { concurrency });
  }
}
