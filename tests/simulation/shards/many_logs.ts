// Workers that host several logs of texts, of which each can be closed or made to fail.
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import type { Node } from "../../../mod.ts";
import { encodeFormat, formatRecord } from "../../../plugins/shared/node/cluster_format.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { storeOf } from "../coordination/damage.ts";
import { assertHeals } from "../liveness.ts";

export interface ManyLogsOptions {
  readonly hosts: string;
  readonly logs: readonly string[];
  readonly shards?: number;
  readonly format?: number;
  readonly memoryLimit?: string;
  /** The setting of each host, if they differ. Such a cluster is not expected to heal. */
  readonly copies?: Record<string, number>;
}

export class ManyLogs {
  readonly nodes: Record<string, SimNode<Node>> = {};
  /** The logs whose checkpoints fail. */
  readonly unstorable = new Set<string>();
  /** The logs that a node hosts when it starts. */
  readonly wanted = new Set<string>();
  /** The logs whose checkpoints do not return. */
  readonly hanging = new Set<string>();
  /** The checkpoints of shards in progress, and the most there were. */
  readonly checkpoints = { running: 0, most: 0 };
  /** How long the checkpoint of a shard takes. */
  checkpointMs = 3;
  readonly #hosted = new Map();
  /** The values and the checkpoint of each copy, by `node/log/shard`. */
  readonly #values = new Map<string, string[]>();
  readonly #stored = new Map<string, { sequence: number; values: string[] }>();
  readonly #acknowledged = new Map<string, string[]>();
  #next = 0;

  constructor(readonly sim: Simulation, readonly options: ManyLogsOptions) {}

  /** Starts the voter "v" and the hosts, and waits until all logs answer. */
  static async start(sim: Simulation, options: ManyLogsOptions): Promise<ManyLogs> {
    const world = new ManyLogs(sim, options);
    for (const name of `v${options.hosts}`) await world.#add(name);
    if (options.format !== undefined) await world.setFormat(options.format);
    for (const log of options.logs) world.host(log);
    await (options.copies ? sim.run(20_000) : world.heal());
    return world;
  }

  setFormat(format: number): Promise<unknown> {
    const then = [{ ...formatRecord, value: encodeFormat(format) }];
    return this.nodes.v.value.get(coordination).commit({ then });
  }

  host(log: string): void {
    this.wanted.add(log);
    for (const name of this.options.hosts) this.hostOn(this.nodes[name].value, name, log);
  }

  async unhost(log: string): Promise<void> {
    this.wanted.delete(log);
    const hosted = [...this.options.hosts].map((it) => this.#hosted.get(`${it}/${log}`));
    await Promise.all(hosted.map((it) => it[Symbol.asyncDispose]()));
  }

  heal(): Promise<void> {
    const copies = Math.min(3, this.options.hosts.length);
    return assertHeals(this.sim, Object.values(this.nodes), { copies });
  }

  /** Appends a new value, padded to `bytes`, and waits for its commit. */
  async append(log: string, shard = 0, bytes = 0): Promise<void> {
    const value = `value ${++this.#next} of ${log}`;
    const { primary } = this.primaryOf(log, shard);
    primary.append(new TextEncoder().encode(value.padEnd(bytes)));
    await primary.committed();
    this.#acknowledged.getOrInsert(`${log}/${shard}`, []).push(value);
  }

  /** Appends enough to fill so many segments of the journal. */
  async fill(log: string, segments: number): Promise<void> {
    for (let at = 0; at < 4 * segments; at++) {
      await this.append(log, 0, 1_000_000);
      await this.sim.run(100);
    }
  }

  /** Heals, and checks that the hosted logs have every acknowledged value once. */
  async assertIntact(): Promise<void> {
    await this.heal();
    for (const [id, acknowledged] of this.#acknowledged) {
      const [log, shard] = id.split("/");
      if (!this.wanted.has(log)) continue;
      const { name, primary } = this.primaryOf(log, Number(shard));
      await primary.committed();
      const values = this.#values.get(`${name}/${id}`)!;
      assert.deepEqual(values.filter((it) => acknowledged.includes(it)), acknowledged);
    }
  }

  /** Lists the files of a node's shards. */
  async files(name: string): Promise<string[]> {
    return (await storeOf(this.nodes[name]).list()).filter((it) => it.includes("shards"));
  }

  /** Lists the files of a node that contain a text. */
  async filesWith(name: string, text: string): Promise<string[]> {
    const read = (file: string) => new TextDecoder().decode(this.nodes[name].disk.peek(file));
    return (await this.files(name)).filter((it) => read(it).includes(text));
  }

  primaryOf(log: string, shard: number) {
    for (const name of this.options.hosts) {
      const primary = this.#hosted.get(`${name}/${log}`).primary(shard);
      if (primary && this.nodes[name].state === "running") return { name, primary };
    }
    throw new Error(`shard ${shard} of ${log} has no primary`);
  }

  async #add(name: string): Promise<void> {
    const isVoter = name === "v";
    const start = simulatedNode({
      node: { type: isVoter ? "sclerotia" : "rhizomorph", memoryLimit: this.options.memoryLimit },
      plugins: {
        "static": { seeds: isVoter ? [] : ["v:7000"] },
        "file": {},
        "raft": { bootstrap: isVoter },
        "replication-log": {
          copies: this.options.copies?.[name] ?? Math.min(3, this.options.hosts.length),
        },
      },
    });
    this.nodes[name] = await this.sim.node(name, async (host, context) => {
      const node = await start(host, context);
      for (const log of isVoter ? [] : this.wanted) this.hostOn(node, name, log);
      return node;
    });
  }

  hostOn(node: Node, name: string, log: string): void {
    const definition = { name: log, shards: this.options.shards ?? 2 };
    const open = (shard: number) => this.#state(`${name}/${log}/${shard}`, log);
    this.#hosted.set(`${name}/${log}`, node.get(replicationLog).host(definition, open));
  }

  #state(id: string, log: string) {
    const values = [...this.#stored.get(id)?.values ?? []];
    this.#values.set(id, values);
    return {
      sequence: this.#stored.get(id)?.sequence ?? 0,
      apply: (entry) => void values.push(new TextDecoder().decode(entry.subarray(0, 40)).trim()),
      checkpoint: async (sequence: number) => {
        const checkpoint = { sequence, values: [...values] };
        this.checkpoints.running++;
        this.checkpoints.most = Math.max(this.checkpoints.most, this.checkpoints.running);
        await this.sim.run(this.checkpointMs);
        this.checkpoints.running--;
        while (this.hanging.has(log)) await this.sim.run(500);
        if (this.unstorable.has(log)) throw new Error("no checkpoint today");
        this.#stored.set(id, checkpoint);
      },
      snapshot: () => [new TextEncoder().encode(JSON.stringify(values))],
      load: (chunk) => void values.push(...JSON.parse(new TextDecoder().decode(chunk))),
      clear: () => {
        values.length = 0;
        this.#stored.delete(id);
      },
    };
  }
}
