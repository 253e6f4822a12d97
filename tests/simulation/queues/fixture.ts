// Clusters for the simulations of queues.
import { z } from "zod";
import { defineQueue, defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 86_400_000 };

export const queueOf = (parts = {}, name = "jobs") =>
  defineQueue(name, { version: 1, input: z.any(), output: z.any(), ...parts });

/** Resolves after a time, or rejects when the signal aborts. It runs on the calling node's clock. */
export const sleep = (ms: number, signal?: AbortSignal) =>
  new Promise((resolve, reject) => {
    setTimeout(resolve, ms);
    signal?.addEventListener("abort", () => reject(signal.reason));
  });

export const order = defineSession("order", {
  version: 1,
  shards: 2,
  state: z.int(),
  methods: {
    place: { input: z.any(), output: z.string() },
    count: { input: z.void(), output: z.int() },
  },
});

/** Hosts orders, each of which counts itself and adds a job. */
export function hostOrders(node: Node, definition) {
  return node.host(order, {
    create: () => 0,
    count: (_, { state }) => state,
    place({ input, fails, deletes, ...options }, context) {
      context.state++;
      const { id } = context.queue(definition).add(input, options);
      if (fails) throw new Error("no stock");
      if (deletes) context.delete();
      return id;
    },
  });
}

export class Cluster {
  readonly hosts: SimNode<Node>[] = [];

  constructor(
    readonly sim: Simulation,
    readonly name: string,
    readonly plugins,
    readonly settings = {},
  ) {}

  /** Starts a cluster with one full node for each letter. `program` runs at each start. */
  static async start(
    sim: Simulation,
    names: string,
    program?,
    plugins = {},
    settings = {},
  ): Promise<Cluster> {
    const cluster = new Cluster(sim, names, plugins, settings);
    for (const name of names) cluster.hosts.push(await cluster.add(name, program, "sclerotia"));
    await sim.run(names.length > 1 ? 15_000 : 2000);
    return cluster;
  }

  add(name: string, program?, type = "rhizomorph"): Promise<SimNode<Node>> {
    const seeds = [...this.name].map((it) => `${it}:7000`);
    const raft = { bootstrap: this.hosts.length === 0 };
    const start = simulatedNode({
      node: { type, cluster: this.name, ...this.settings },
      plugins: { static: { seeds }, file: {}, raft, ...this.plugins },
    });
    return this.sim.node(name, async (host, context) => {
      const node = await start(host, context);
      program?.(node);
      return node;
    });
  }

  get node(): Node {
    return this.hosts[0].value;
  }

  get reasons(): string {
    return this.hosts.flatMap((it) => it.value.health().reasons).join("\n");
  }
}

/** Declares a scenario with one full node and one queue. */
export function test(name: string, parts: object, script) {
  scenario(name, once, async (sim) => {
    const cluster = await Cluster.start(sim, "a");
    const { node } = cluster;
    const definition = queueOf(parts);
    const ran = [];
    const work = (handler = (it) => it, concurrency = 1, own = definition) =>
      node.work(own, (input, job) => (ran.push(input), handler(input, job)), { concurrency });
    await script({ sim, cluster, node, definition, queue: node.queue(definition), work, ran });
  });
}

export const many = (count: number, of = (_at) => ({})) =>
  Array.from({ length: count }, (_, input) => ({ input, ...of(input) }));

/** Returns the fields of the log lines with this message. */
export const logged = (sim: Simulation, message: RegExp) =>
  sim.logs.filter((it) => it.level !== "debug" && message.test(it.message)).map((it) => it.fields);
