/** Servers and a caller that run many kinds of work side by side. */
import assert from "node:assert/strict";
import type { Node, NodeOptions } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import type { SubmitOptions } from "./kinds/adapter.ts";
import { checkEach, type Lane, sleep } from "./lane.ts";
import type { OwnNode } from "./own_node.ts";
import { covers, losesRegion } from "./rows/promise.ts";

/** Returns the plugins that the lanes' kinds add to each node. */
function pluginsOf(lanes: readonly Lane[]): NodeOptions["plugins"] {
  const names = lanes.map((lane) => lane.name);
  return Object.assign({}, ...lanes.map((lane) => lane.kind.plugins?.(names)));
}

export class World {
  readonly servers: SimNode<Node>[] = [];
  caller!: SimNode<Node>;
  #plugins: NodeOptions["plugins"];

  /** @param served The lanes that each server serves from its next start. */
  constructor(readonly sim: Simulation, public served: readonly Lane[]) {}

  /** The first server, to which messages and transfers are addressed. */
  get server(): SimNode<Node> {
    return this.servers[0];
  }

  static async start(
    sim: Simulation,
    served: readonly Lane[],
    servers: 1 | 3 = 1,
    own?: OwnNode,
  ): Promise<World> {
    const world = new World(sim, served);
    const names = ["server", "second", "third"].slice(0, servers);
    const plugins = {
      static: { seeds: names.map((name) => `${name}:7000`) },
      file: {},
      raft: {},
      ...pluginsOf(served),
    };
    for (const name of names) {
      const raft = { bootstrap: name === "server" };
      const replication = { tracking: "comparison" };
      const startServer = simulatedNode({ plugins: { ...plugins, raft, replication } });
      const server = await sim.node(name, async (host, context) => {
        const node = await startServer(host, context);
        own?.serve(node);
        await Promise.all(world.served.map((lane) => lane.serve(node)));
        return node;
      });
      world.servers.push(server);
    }
    world.#plugins = plugins;
    world.caller = await world.startCaller("caller");
    own?.listen(world.caller.value);
    await sim.run(servers === 1 ? 10_000 : 20_000);
    return world;
  }

  /** Starts a worker, which runs `program` as soon as it has started. */
  startCaller(name: string, program?: (node: Node) => void): Promise<SimNode<Node>> {
    const startWorker = simulatedNode({ node: { type: "rhizomorph" }, plugins: this.#plugins });
    return this.sim.node(name, async (host, context) => {
      const node = await startWorker(host, context);
      program?.(node);
      return node;
    });
  }

  /** Submits one piece of work in each lane, from the caller. */
  submit(lanes: readonly Lane[], id: string, options?: SubmitOptions): void {
    for (const lane of lanes) lane.submit(this.caller.value, lane.inputOf(id), options);
  }

  /** Runs until a condition holds for each lane, or for at most `limitMs`. */
  async until(lanes: readonly Lane[], holds: (lane: Lane) => boolean, limitMs = 30_000) {
    const endMs = this.sim.now + limitMs;
    while (this.sim.now < endMs && !lanes.every(holds)) await this.sim.run(100);
  }

  /** Runs until each handler has started the work. */
  async untilStarted(lanes: readonly Lane[], id: string): Promise<void> {
    const hasStarted = (lane: Lane) => lane.work(id).starts.length > 0;
    await this.until(lanes, hasStarted);
    checkEach(lanes, (lane) => {
      assert.ok(hasStarted(lane), `"${id}" did not start: ${lane.work(id).error?.message}`);
    });
  }

  /** Asserts that each lane takes new work. */
  async assertWorks(lanes: readonly Lane[], id = "afterwards"): Promise<void> {
    this.submit(lanes, id);
    await this.sim.run(10_000);
    checkEach(lanes, (lane) => lane.assertRanOnce(id));
  }

  /** Asserts that each lane takes new work after the only server's crash, unless it is a region. */
  async assertWorksAfterCrash(lanes: readonly Lane[]): Promise<void> {
    const regions = lanes.filter((it) => covers(losesRegion, it));
    this.submit(regions, "afterwards");
    await this.assertWorks(lanes.filter((it) => !regions.includes(it)));
    checkEach(regions, (lane) => {
      lane.assertStarts("afterwards", 0);
      const { reasons } = this.server.value.health();
      assert.ok(reasons.some((it) => it.includes(lane.name) && /lost/.test(it)), reasons.join());
    });
  }

  /**
   * Submits work whose handlers wait, and returns the function that lets them go on.
   * @param afterwards What the handlers do then.
   */
  async startHeld(
    lanes: readonly Lane[],
    id: string,
    afterwards?: (node: Node) => Promise<void>,
  ): Promise<() => void> {
    let isHeld = true;
    for (const lane of lanes) {
      lane.behave = async (_id, node) => {
        while (isHeld) await sleep(200);
        await afterwards?.(node);
      };
    }
    this.submit(lanes, id);
    await this.untilStarted(lanes, id);
    return () => isHeld = false;
  }

  /** Returns the server that has last started a piece of work. */
  hostOf(lane: Lane, id: string): SimNode<Node> {
    return this.servers.find((it) => it.name === lane.work(id).node)!;
  }

  /** Returns what an operator sees: the warnings and errors in the log, and the servers' health. */
  reports(): string[] {
    const logged = this.sim.logs.filter(({ level }) => level === "warn" || level === "error");
    const lines = logged.map(({ message, fields }) => `${message} ${JSON.stringify(fields)}`);
    return [...lines, ...this.servers.flatMap((it) => it.value.health().reasons)];
  }
}
