// Three datacenters with gossip, Raft and a session type on every node.
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { defineSession, type MycnetConfig, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { work } from "../harness.ts";

export const counter = defineSession("counter", {
  version: 1,
  shards: 4,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

export interface Layout {
  /** Node names in the order of their start. The first three letters are the datacenter. */
  readonly names: readonly string[];
  readonly roundTripMs: number;
  /** Packet loss between datacenters. */
  readonly loss?: number;
  readonly config?: (name: string) => MycnetConfig;
}

export const datacenterOf = (name: string) => name.slice(0, 3);

export class Datacenters {
  readonly nodes = new Map<string, SimNode<Node>>();
  /** Each time that a node's gossip suspected another. */
  readonly suspicions: string[] = [];

  constructor(readonly sim: Simulation, readonly layout: Layout) {}

  static async start(sim: Simulation, layout: Layout): Promise<Datacenters> {
    const world = new Datacenters(sim, layout);
    for (const name of layout.names) await world.add(name);
    return world;
  }

  /** A node's configuration, which is read again at each start. */
  configOf(name: string): MycnetConfig {
    const { names, config } = this.layout;
    const { plugins, ...rest } = config?.(name) ?? {};
    return {
      node: { datacenter: datacenterOf(name) },
      ...rest,
      plugins: {
        static: { seeds: names.filter((it) => it !== name).map((it) => `${it}:7000`) },
        swim: { insecure: true },
        raft: true,
        // A machine's name and its IP address count as two paths over one simulated network.
        peers: { paths: { checkInterval: "1s" } },
        ...plugins,
      },
    };
  }

  async add(name: string): Promise<void> {
    const { roundTripMs, loss = 0 } = this.layout;
    const delay = {
      kind: "exponential",
      minMs: roundTripMs / 2,
      meanMs: roundTripMs * 0.51,
    } as const;
    const started = this.sim.node(name, async (host, context) => {
      const config = this.configOf(name);
      const node = await simulatedNode(config)(host, context);
      node.membership.onMember(({ type, member }) => {
        if (member.state === "suspect") this.suspicions.push(`${name}: ${member.id} ${type}`);
      });
      node.serve(work, { again: () => name, once: () => name, async *count() {} });
      if (config.plugins?.raft === false) return node;
      node.host(counter, {
        create: () => ({ count: 0 }),
        add: (amount, { state }) => state.count += amount,
      });
      return node;
    });
    for (const other of this.nodes.keys()) {
      if (datacenterOf(other) !== datacenterOf(name)) this.sim.link(name, other, { delay, loss });
    }
    this.nodes.set(name, await started);
  }

  node(name: string): Node {
    return this.nodes.get(name)!.value;
  }

  status(name: string) {
    return this.node(name).get(coordination).status({ timeout: "30s" });
  }

  /** Every machine of a datacenter loses power. */
  lose(datacenter: string): void {
    for (const name of this.nodes.keys()) {
      if (datacenterOf(name) === datacenter) this.sim.crash(name, { connections: "silent" });
    }
  }

  async restore(datacenter: string): Promise<void> {
    for (const [name, node] of this.nodes) {
      if (datacenterOf(name) === datacenter) await node.start();
    }
  }
}
