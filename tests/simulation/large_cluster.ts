/** Whole nodes at scale: three sclerotia and many workers, with gossip, a service and Raft. */
import assert from "node:assert/strict";
import { z } from "zod";
import { services } from "../../core/contracts/services.ts";
import type { Host } from "../../core/kernel/host.ts";
import { defineService, type Node, type NodeOptions } from "../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../simulation.ts";

const names = defineService("names", {
  version: 1,
  methods: { own: { input: z.void(), output: z.string(), idempotent: true } },
});
const fullNodes = ["s0", "s1", "s2"];
/** The time between the starts of two workers, in ms. */
const startGapMs = 20;
const patienceMs = 600_000;

/** A cluster, and the phases that it goes through. Each resolves when the cluster has settled. */
export class LargeCluster {
  readonly sclerotia: SimNode<Node>[] = [];
  readonly workers: SimNode<Node>[] = [];
  /** The host of each node's latest process, for its events. */
  readonly hosts = new Map<string, Host>();
  readonly #sim: Simulation;
  readonly #plugins: NodeOptions["plugins"];

  /** @param plugins further configuration of every node. */
  constructor(sim: Simulation, plugins: NodeOptions["plugins"] = {}) {
    this.#sim = sim;
    this.#plugins = plugins;
  }

  get running(): SimNode<Node>[] {
    return [...this.sclerotia, ...this.workers].filter((it) => it.state === "running");
  }

  async coldStart(size: number): Promise<void> {
    for (const name of fullNodes) this.sclerotia.push(await this.#start(name));
    const starts = [];
    for (let at = fullNodes.length; at < size; at++) {
      starts.push(this.#start(`w${at}`));
      await this.#sim.run(startGapMs);
    }
    this.workers.push(...await Promise.all(starts));
    await this.#settled();
  }

  async joinOne(): Promise<void> {
    this.workers.push(await this.#start(`new${this.workers.length}`));
    await this.#settled();
  }

  /** A third of the nodes lose power, one sclerotia among them. */
  async loseAThird(): Promise<void> {
    for (const node of this.running.filter((_, at) => at % 3 === 0)) {
      node.crash({ connections: "silent" });
    }
    await this.#settled();
  }

  /** A quarter of the workers is cut off for 30 s. */
  async partitionAndHeal(): Promise<void> {
    const all = this.running.map((it) => it.name);
    const apart = all.filter((name, at) => at % 4 === 3 && !fullNodes.includes(name));
    const cut = this.#sim.partition(apart, all.filter((it) => !apart.includes(it)));
    await this.#sim.run(30_000);
    cut[Symbol.dispose]();
    await this.#settled();
  }

  /** Checks that workers call each other, take a lock, and share a value through spores. */
  async check(): Promise<void> {
    const [first, last] = [this.running.at(-2)!.value, this.running.at(-1)!.value];
    const timeout = "60s";
    assert.equal(await first.client(names).own(undefined, { node: last.id, timeout }), last.id);
    await using _lock = await first.lock("check", { wait: timeout });
    const { now } = this.#sim;
    const store = (node: Node) => node.store("checks", z.number(), { tier: "latent" });
    await store(first).set("time", now);
    await this.#until(async () => await store(last).get("time") === now);
  }

  #start(name: string): Promise<SimNode<Node>> {
    // To a simulated node, a machine's name and its IP address would be two networks.
    const seeds = fullNodes.map((it) => `${this.#sim.network.machine(it).ip}:7000`);
    const start = simulatedNode({
      node: fullNodes.includes(name)
        ? { type: "sclerotia", maxConnections: 2000 }
        : { type: "rhizomorph" },
      plugins: {
        static: { seeds },
        swim: { insecure: true },
        raft: true,
        ...this.#plugins,
      },
    });
    return this.#sim.node(name, async (host, context) => {
      this.hosts.set(name, host);
      const node = await start(host, context);
      node.serve(names, { own: () => name });
      return node;
    });
  }

  /** Waits until each running node sees exactly the running ones alive, and knows their services. */
  async #settled(): Promise<void> {
    const { running } = this;
    const ids = new Set(running.map((it) => it.name));
    const isSettled = ({ value }: SimNode<Node>) => {
      const alive = value.membership!.members().filter((it) => it.state === "alive");
      if (alive.length !== ids.size || !alive.every((it) => ids.has(it.id))) return false;
      const servers = value.get(services).records()
        .filter((it) => it.services.some(({ name }) => name === names.name));
      return new Set([value.id, ...servers.map((it) => it.node)]).isSupersetOf(ids);
    };
    // Looking costs time in proportion to the cluster, so each look resumes at the last laggard.
    await this.#until(() => {
      while (running.length > 0 && isSettled(running.at(-1)!)) running.pop();
      return running.length === 0;
    });
  }

  async #until(holds: () => boolean | Promise<boolean>): Promise<void> {
    for (const untilMs = this.#sim.now + patienceMs; !await holds(); await this.#sim.run(500)) {
      assert.ok(this.#sim.now < untilMs, "the cluster did not settle");
    }
  }
}
