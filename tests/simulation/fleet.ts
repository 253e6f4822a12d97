/** Devices behind NAT, three hubs that relay, and an office that calls the devices. */
import { z } from "zod";
import { defineService, type Node, type NodeOptions } from "../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../simulation.ts";

const meter = defineService("meter", {
  version: 1,
  methods: {
    read: { input: z.void(), output: z.void(), idempotent: true },
    charge: { input: z.void(), output: z.void() },
  },
});
const hubNames = ["hub-1", "hub-2", "hub-3"];
const handlerMs = 200;
/** A hub that restarts learns of all devices at once, before its observer can read. */
const maxUnreadEvents = 10_000;

/** Names a machine after the IP address that it gets. Otherwise the two would count as two networks. */
function machineAt(index: number): string {
  return `10.0.${(index + 1) >> 8}.${(index + 1) & 255}`;
}

/** The outcome of the calls during an event. */
export interface FleetCalls {
  calls: number;
  slowestMs: number;
  readonly errors: string[];
}

/** A fleet with default settings, and the events that it goes through. */
export class Fleet {
  readonly hubs: SimNode<Node>[] = [];
  readonly devices: SimNode<Node>[] = [];
  office!: SimNode<Node>;
  /** Each time that some node has reported a running node as failed. */
  readonly falseFailures: string[] = [];
  readonly #sim: Simulation;

  constructor(sim: Simulation) {
    this.#sim = sim;
  }

  async start(devices: number): Promise<void> {
    for (const name of hubNames) this.hubs.push(await this.#start(name, { type: "sclerotia" }));
    this.office = await this.#start("office", { type: "rhizomorph" });
    for (let at = 1; at <= devices; at++) {
      this.devices.push(await this.#start(`device-${at}`, { type: "rhizomorph" }));
      await this.#sim.run(20);
    }
    await this.#sim.run(15_000);
  }

  /** Gives each device a new address within five seconds. */
  async changeAddresses(): Promise<void> {
    for (const { name } of this.devices) {
      this.#sim.changeAddress(name);
      await this.#sim.run(5000 / this.devices.length);
    }
    await this.#sim.run(20_000);
  }

  async restartHubs(): Promise<void> {
    for (const hub of this.hubs) {
      await hub.stop();
      await hub.start();
      await this.#sim.run(5000);
    }
  }

  async crashHub(): Promise<void> {
    this.hubs[0].crash({ connections: "silent" });
    await this.#sim.run(20_000);
  }

  /** Calls every device until an event is over. Only `read` may be repeated after a lost link. */
  async callDuring(
    event: () => Promise<void>,
    method: "read" | "charge",
    pauseMs: number,
  ): Promise<FleetCalls> {
    const sim = this.#sim;
    const client = this.office.value.client(meter);
    const result: FleetCalls = { calls: 0, slowestMs: 0, errors: [] };
    let isOver = false;
    const callers = this.devices.map(async ({ name }) => {
      await sim.run(sim.random.float() * pauseMs);
      while (!isOver) {
        const sinceMs = sim.now;
        await client[method](undefined, { node: name })
          .catch((error) => result.errors.push(`${name}: ${error.code}: ${error.message}`));
        result.calls++;
        result.slowestMs = Math.max(result.slowestMs, sim.now - sinceMs);
        await sim.run(pauseMs);
      }
    });
    await event();
    isOver = true;
    await Promise.all(callers);
    return result;
  }

  #start(name: string, options: NodeOptions["node"]): Promise<SimNode<Node>> {
    const sim = this.#sim;
    const machine = machineAt(sim.nodes.length);
    const isDevice = name.startsWith("device");
    if (isDevice) sim.nat(machine);
    const start = simulatedNode({
      node: options,
      plugins: {
        static: { seeds: hubNames.map((_, at) => `${machineAt(at)}:7000`) },
        swim: { insecure: true },
        relay: {},
        raft: true,
      },
    });
    return sim.node(name, async (host, context) => {
      const node = await start(host, context);
      const work = () => host.sleep(handlerMs);
      if (isDevice) node.serve(meter, { read: work, charge: work });
      void this.#watch(node);
      return node;
    }, { machine });
  }

  async #watch(observer: Node): Promise<void> {
    for await (const event of observer.events({ capacity: maxUnreadEvents })) {
      if (event.type === "lagged") this.#sim.fail(`${observer.id} has dropped events`);
      if (event.type !== "node_failed") continue;
      const { state } = this.#sim.nodes.find((it) => it.name === event.node.id)!;
      if (state !== "running") continue;
      this.falseFailures.push(`${observer.id} on ${event.node.id}: ${event.reason}`);
    }
  }
}
