// A cluster that hosts a replication log of numbers, and checks what its copies apply.
import assert from "node:assert/strict";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { type LogDefinition, replicationLog } from "../../../core/contracts/replication_log.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

const encode = (value: unknown) => new TextEncoder().encode(JSON.stringify(value));
const decode = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));

export interface WorldOptions {
  /** Full nodes that host nothing. Without any, the hosts are the voters. */
  voters?: string;
  definition?: Partial<LogDefinition>;
  config?: object;
  racks?: Record<string, string>;
  /** Returns further labels of a node. */
  placeOf?: (name: string) => { datacenter?: string; machine?: string };
  /** Pads each entry to this size. */
  entryBytes?: number;
  /** Pads each snapshot with this many chunks of 1 MiB. */
  snapshotMiB?: number;
}

export class LogWorld {
  readonly nodes: Record<string, SimNode<Node>> = {};
  readonly logs = new Map();
  /** The values of each node's copies. */
  readonly values = new Map<string, number[][]>();
  /** Each node's `LocalCopy` of each shard. */
  readonly copies = new Map();
  /** Each node's checkpoints, which survive crashes. */
  readonly stored = new Map<string, { sequence: number; values: number[] }[]>();
  readonly acknowledged: Set<number>[];
  readonly shards: number;
  snapshots = 0;
  /** The value at each sequence number of each shard. */
  readonly applied: Map<number, number>[];
  /** Delays each chunk of a snapshot. */
  beforeLoad: (() => Promise<void>) | undefined;
  #next = 0;

  constructor(readonly sim: Simulation, readonly options: WorldOptions) {
    this.shards = options.definition?.shards ?? 4;
    this.acknowledged = Array.from({ length: this.shards }, () => new Set());
    this.applied = Array.from({ length: this.shards }, () => new Map());
  }

  static async start(sim: Simulation, hosts: string, options: WorldOptions = {}) {
    const world = new LogWorld(sim, options);
    for (const name of [...options.voters ?? "", ...hosts]) await world.add(name);
    await sim.run(5000);
    await world.settled();
    return world;
  }

  async add(name: string) {
    const { voters = "", config = {}, racks = {} } = this.options;
    const isFull = voters === "" || voters.includes(name);
    const seeds = [...Object.keys(this.nodes), name].map((it) => `${it}:7000`);
    const starter = () =>
      simulatedNode({
        node: {
          type: isFull ? "sclerotia" : "rhizomorph",
          rack: racks[name],
          ...this.options.placeOf?.(name),
        },
        plugins: { "static": { seeds }, "raft": true, "file": {}, "replication-log": config },
      });
    return this.nodes[name] = await this.sim.node(name, async (host, context) => {
      const node = await starter()(host, context);
      if (voters.includes(name)) return node;
      const definition = { name: "numbers", shards: this.shards, ...this.options.definition };
      node.with(replicationLog, (it) => {
        this.values.set(name, []);
        this.copies.set(name, []);
        const log = it.host(definition, (shard) => this.#state(name, shard));
        this.logs.set(name, log);
        return log;
      });
      return node;
    });
  }

  #state(name: string, shard: number) {
    const stored = this.stored.getOrInsert(name, []);
    const values = this.values.get(name)![shard] = [...stored[shard]?.values ?? []];
    return {
      sequence: stored[shard]?.sequence ?? 0,
      connect: (copy: unknown) => void (this.copies.get(name)[shard] = copy),
      apply: (entry: Uint8Array, sequence: number) => {
        const [value] = decode(entry);
        if (this.applied[shard].getOrInsert(sequence, value) !== value) {
          this.sim.fail(`${name} applied another entry at ${sequence} of shard ${shard}`);
        }
        values.push(value);
      },
      checkpoint: (sequence: number) => void (stored[shard] = { sequence, values: [...values] }),
      snapshot: () => {
        this.snapshots++;
        const padding = Array(this.options.snapshotMiB ?? 0).fill(new Uint8Array(1 << 20));
        return [...[values.slice(0, 3), values.slice(3)].map(encode), ...padding];
      },
      clear: () => void (values.length = 0, delete stored[shard]),
      load: async (chunk: Uint8Array) => {
        await this.beforeLoad?.();
        if (chunk[0] !== 0) values.push(...decode(chunk));
      },
    };
  }

  get hosts() {
    return [...this.logs.keys()].filter((it) => this.nodes[it].state === "running");
  }

  /** The running nodes that take themselves for a shard's primary. */
  primaries(shard: number): string[] {
    return this.hosts.filter((it) => this.logs.get(it).primary(shard) !== undefined);
  }

  /** Appends a new value on a node and waits for the commit, or for the node's end. */
  async append(shard: number, name = this.primaries(shard)[0]) {
    const primary = this.logs.get(name).primary(shard);
    const value = ++this.#next;
    primary.append(encode([value, " ".repeat(this.options.entryBytes ?? 0)]));
    await primary.committed();
    this.acknowledged[shard].add(value);
  }

  /** Reads on a node, and fails the run if an earlier acknowledged value is missing. */
  async read(shard: number, name: string) {
    const before = [...this.acknowledged[shard]];
    const values = this.values.get(name)![shard];
    await this.logs.get(name).primary(shard).confirmed();
    if (!new Set(values).isSupersetOf(new Set(before))) {
      this.sim.fail(`${name} answered a stale read of shard ${shard}`);
    }
  }

  /** Like `read`, on any copy. Returns false if the copy declines. */
  async readCopy(shard: number, name: string) {
    const before = [...this.acknowledged[shard]];
    const values = this.values.get(name)![shard];
    const copy = this.copies.get(name)[shard];
    if (copy === undefined) return false;
    const { id } = copy;
    if (!await copy.confirm() || copy.id !== id) return false;
    if (!new Set(values).isSupersetOf(new Set(before))) {
      this.sim.fail(`${name} answered a stale read of its copy of shard ${shard}`);
    }
    return true;
  }

  appendToAll() {
    return Promise.all(this.applied.map((_, shard) => this.append(shard)));
  }

  async status(name = this.hosts[0]) {
    return (await this.nodes[name].value.get(replicationLog).status())[0];
  }

  /** Waits until each shard has had one and the same primary for a second. */
  async settled(maxMs = 60_000) {
    const terms = () =>
      this.applied.map((_, shard) =>
        this.primaries(shard).map((it) => this.logs.get(it).primary(shard).epoch)
      );
    for (const endMs = this.sim.now + maxMs;;) {
      const before = terms();
      await this.sim.run(1000);
      if (before.every((it) => it.length === 1) && `${before}` === `${terms()}`) return;
      assert.ok(this.sim.now < endMs, `unsettled: ${JSON.stringify(await this.status())}`);
    }
  }

  /** Each primary has every acknowledged value exactly once, and each backup has the same. */
  async assertIntact() {
    await this.settled();
    await this.appendToAll();
    await this.sim.run(1000);
    for (const { shard, copies } of (await this.status()).shards) {
      const [values, ...others] = copies.map(({ node }) => this.values.get(node)![shard]);
      assert.equal(new Set(values).size, values.length);
      assert.deepEqual([...this.acknowledged[shard].difference(new Set(values))], []);
      for (const other of others) assert.deepEqual(other, values);
    }
  }

  /** Deletes the checkpoints and journals of a node that is down. */
  async wipe(name: string) {
    this.stored.delete(name);
    const loop = { alive: true, enter: (run: () => void) => run() };
    const store = this.nodes[name].disk.open("file", loop as never, new AbortController().signal);
    for (const file of await store.list()) if (file.startsWith("shards-")) await store.remove(file);
  }

  /** Backs the coordination store up, and returns a function that restores it. */
  async backUp(name: string) {
    const path = "/api/v1/coordination/state";
    const request = async (init: RequestInit) => {
      let routes: AdminRoutes;
      await using _found = this.nodes[name].value.with(adminRoutes as never, (it: AdminRoutes) => {
        if (it.path === path) routes = it;
      });
      return await routes!.fetch(new Request(`http://node${path}`, init), undefined as never);
    };
    const body = await (await request({})).bytes();
    return async () => assert.ok((await request({ method: "POST", body })).ok);
  }
}

/** Appends to every shard several times a second, until disposed. */
export function keepAppending(world: LogWorld, periodMs = 200): Disposable {
  let isRunning = true;
  (async () => {
    while (isRunning) {
      for (let shard = 0; shard < world.shards; shard++) world.append(shard).catch(() => {});
      await world.sim.run(periodMs);
    }
  })();
  return { [Symbol.dispose]: () => isRunning = false };
}
