// A cluster in which every node runs the same program, which a test can replace.
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import type { Node, Serving } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { Processors } from "../overload.ts";

export type Program = (node: Node) => Serving;

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

export class ProgramCluster {
  readonly nodes = new Map<string, SimNode<Node>>();
  readonly programs = new Map<string, Program | undefined>();
  readonly hosted = new Map<string, Serving>();

  constructor(readonly sim: Simulation, readonly processors = new Processors(sim)) {}

  /** Starts one node for each letter. Those in `hosts` run the program. */
  static async start(
    sim: Simulation,
    names: string,
    program: Program,
    hosts = names,
    plugins = {},
  ) {
    const cluster = new ProgramCluster(sim);
    const seeds = [...names].map((it) => `${it}:7000`);
    const start = simulatedNode({ plugins: { static: { seeds }, raft: true, ...plugins } });
    for (const name of names) {
      cluster.programs.set(name, hosts.includes(name) ? program : undefined);
      cluster.nodes.set(
        name,
        await sim.node(name, async (host, context) => {
          cluster.processors.attach(name, host);
          const node = await start(host, context);
          const hosted = cluster.programs.get(name)?.(node);
          if (hosted) cluster.hosted.set(name, hosted);
          return node;
        }),
      );
    }
    for (const hosted of cluster.hosted.values()) await hosted.whenReady();
    if (names.length > 1) await sim.run(8000);
    return cluster;
  }

  node(name: string): Node {
    return this.nodes.get(name)!.value;
  }

  /** Stops a node and starts it with another program. */
  async deploy(name: string, program: Program): Promise<void> {
    await this.nodes.get(name)!.stop();
    await this.start(name, program);
  }

  async start(name: string, program: Program): Promise<void> {
    this.programs.set(name, program);
    await this.nodes.get(name)!.start();
    await this.hosted.get(name)!.whenReady();
    await this.sim.run(3000);
  }

  routes(type: string) {
    const node = [...this.nodes.values()].find((it) => it.state === "running")!;
    return node.value.get(replicationLog).routes(type);
  }

  ownerOf(type: string, key: string): string {
    const routes = this.routes(type);
    return routes.owner(routes.shardOf(key)!)!;
  }

  owners(type: string): string[] {
    const routes = this.routes(type);
    return Array.from({ length: routes.shards! }, (_, shard) => routes.owner(shard)!);
  }

  /** Keeps a table's only leader busy until it has shared the shards with the other hosts. */
  async spread(type: string): Promise<void> {
    using _busy = this.processors.occupy(this.owners(type)[0]);
    await this.sim.until(() => new Set(this.owners(type)).size > 1, 60_000);
    await this.sim.run(2000);
  }

  /** Returns a key whose shard a node owns. */
  keyOn(type: string, owner: string, prefix = "k"): string {
    for (let at = 0; at < 1000; at++) {
      if (this.ownerOf(type, `${prefix}${at}`) === owner) return `${prefix}${at}`;
    }
    throw new Error(`${owner} owns no shard of ${type}`);
  }
}
