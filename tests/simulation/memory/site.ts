/** A simulated cluster with one region, and the operations that move it. */
import assert from "node:assert/strict";
import { joinBytes } from "@mycnet/protocols/bytes";
import { z } from "zod";
import { type Region, replication } from "../../../core/contracts/memory.ts";
import { type Maintenance, maintenance } from "../../../core/contracts/node.ts";
import { untilAborted } from "../../../core/kit/timeout.ts";
import { defineService, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

export const bytes = 1 << 20;
const tickets = defineService("tickets", {
  version: 1,
  methods: { next: { input: z.null(), output: z.number() } },
});

/** The built-in provider, with the methods behind its leave routes. */
interface Operator extends Maintenance {
  leave(id: string, force: boolean): Promise<void>;
  cancelLeave(id: string): Promise<void>;
}

/** The full node `a` operates and calls. The others are workers that may hold regions. */
export class Site {
  readonly nodes: Record<string, SimNode<Node>> = {};
  constructor(readonly sim: Simulation) {}

  static async start(
    sim: Simulation,
    workers: string,
    more = {},
    runtimes: Record<string, typeof simulatedNode> = {},
  ): Promise<Site> {
    const site = new Site(sim);
    const names = ["a", ...workers];
    for (const name of names) {
      const plugins = {
        static: { seeds: names.map((it) => `${it}:7000`) },
        policy: { allow: [{ types: ["rhizomorph"], hold: ["*"], serve: ["*"] }] },
        file: {},
        raft: { bootstrap: name === "a" },
        replication: { tracking: "comparison", ...(name === "a" && { maxRegionBytes: 0 }) },
        "memory-exchange": { maxConnectionsPerNode: 1, compression: "never" },
        ...more,
      };
      const type = name === "a" ? "sclerotia" : "rhizomorph";
      const runtime = runtimes[name] ?? simulatedNode;
      site.nodes[name] = await sim.node(name, runtime({ node: { type }, plugins }));
    }
    await sim.run(3000);
    return site;
  }

  get operator() {
    return this.nodes.a.value.get(maintenance) as Operator;
  }

  /** The primary and the backup. */
  async holders(): Promise<string> {
    const [{ primary, backup = "" }] = await this.nodes.a.value.get(replication).list();
    return primary + backup;
  }

  stop = (name: string) => this.sim.stop(name);
  drain = (name: string) => this.nodes[name].value.drain({ timeout: "1m" });
  leave = async (name: string) => {
    await this.operator.leave(name, false);
    await this.nodes[name].value.closed;
    await this.sim.stop(name);
  };

  /** Opens and fills a region on x, with y as its backup. */
  async write(options = {}): Promise<Region> {
    const region = await this.nodes.x.value.memory("orders", { bytes, backup: "y", ...options });
    region.bytes.fill(7);
    await region.commit();
    return region;
  }

  async assertIntact(name: string): Promise<void> {
    await using region = await this.nodes[name].value.memory("orders", { bytes });
    assert.ok(region.bytes.every((it) => it === 7));
  }

  async save(name: string, options = {}): Promise<Uint8Array> {
    const parts: Uint8Array[] = [];
    const file = new WritableStream({ write: (it) => void parts.push(it) });
    await this.nodes[name].value.saveRegion("orders", file, options);
    return joinBytes(parts);
  }

  async load(name: string, file: Uint8Array, options = {}): Promise<void> {
    await this.nodes[name].value.loadRegion("orders", ReadableStream.from([file]), options);
  }

  /** Makes a copy of the region to z take this long. */
  slowCopy(seconds: number): void {
    for (const from of "xy") this.sim.link(from, "z", { bytesPerSecond: bytes / seconds });
  }

  /** Runs a hot standby on every worker, and calls it until the result is disposed of. */
  async sellTickets(isWatching = true): Promise<AsyncDisposable> {
    const { a, ...workers } = this.nodes;
    for (const { value } of Object.values(workers)) {
      this.#sell(value, isWatching).catch((error) => assert.equal(error.code, "closed"));
      await this.sim.run(500);
    }
    assert.equal(await this.holders(), "xy");
    const sold: unknown[] = [];
    let isCalling = true;
    const callers = [1, 2, 3].map(async () => {
      while (isCalling) sold.push(await a.value.client(tickets).next(null).catch(String));
    });
    await this.sim.run(500);
    return {
      [Symbol.asyncDispose]: async () => {
        await this.sim.run(1000);
        isCalling = false;
        await Promise.all(callers);
        assert.deepEqual(sold.filter((it) => typeof it !== "number"), []);
        assert.deepEqual(new Set(sold), new Set(sold.map((_, at) => at + 1)));
      },
    };
  }

  async #sell(node: Node, isWatching: boolean): Promise<void> {
    while (true) {
      const options = { bytes: 4096, wait: Infinity, requireBackup: true, backup: "y" };
      await using region = await node.memory("tickets", options);
      const sold = new Uint32Array(region.bytes.buffer, 0, 1);
      await using _serving = node.serve(tickets, {
        next: async () => {
          await this.sim.run(100 + this.sim.now * 1000 % 200); // Keeps calls in flight.
          const ticket = ++sold[0];
          await region.commit();
          return ticket;
        },
      });
      await (isWatching ? untilAborted(region.signal) : new Promise(() => {}));
    }
  }
}
