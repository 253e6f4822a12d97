// A cluster of items whose definition can be deployed, for the simulations of indexes.
import assert from "node:assert/strict";
import { z } from "zod";
import { adminRoutes } from "../../../core/contracts/admin.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 };
export const patient = { timeout: "60s" };

export const byOwner = { on: ["owner"], orderBy: "rank" };
export const byEmail = { on: ["email"], unique: true };
export const byTag = { on: ["tags"] };

/** Returns a definition of the type. Its state takes any fields. */
export function item(indexes = {}, parts = {}) {
  const fields = z.record(z.string(), z.unknown());
  return defineSession("item", {
    version: 1,
    shards: 4,
    state: fields,
    indexes,
    methods: {
      set: { input: fields, output: z.void() },
      slowSet: { input: fields, output: z.void() },
      setLater: { input: z.object({ fields, after: z.number() }), output: z.void() },
      remove: { input: z.void(), output: z.void() },
      get: { input: z.void(), output: fields, readOnly: true },
    },
    ...parts,
  });
}

export class Items {
  readonly hosts: SimNode<Node>[] = [];
  /** The definition that each host runs after its next start. */
  readonly deployed = new Map();
  /** The definition that callers use. */
  definition;
  /** The release that a node runs after its next start. */
  simulatedNode = simulatedNode;
  migrate = (state) => state;
  /** How often the handler of `slowSet` has run. */
  slowRuns = 0;

  constructor(readonly sim: Simulation, definition, readonly plugins = {}) {
    this.definition = definition;
  }

  static async start(sim: Simulation, names: string, definition, plugins?): Promise<Items> {
    const items = new Items(sim, definition, plugins);
    for (const name of names) items.hosts.push(await items.add(name, "sclerotia"));
    await sim.run(names.length > 1 ? 15_000 : 2000);
    return items;
  }

  add(name: string, type: string, hosts = type === "sclerotia"): Promise<SimNode<Node>> {
    const seeds = this.hosts.map((it) => `${it.name}:7000`);
    const raft = { bootstrap: seeds.length === 0 };
    const plugins = { static: { seeds }, file: {}, raft, ...this.plugins };
    this.deployed.set(name, this.definition);
    return this.sim.node(name, async (host, context) => {
      const node = await this.simulatedNode({ node: { type }, plugins })(host, context);
      const set = (fields, { state }) => void Object.assign(state, fields);
      if (!hosts) return node;
      node.host(this.deployed.get(name), {
        create: () => ({}),
        migrate: (state) => this.migrate(state),
        set,
        slowSet: async (fields, context) => {
          this.slowRuns++;
          await host.sleep(20);
          set(fields, context);
        },
        setLater: ({ fields, after }, { setTimer }) =>
          setTimer("later", { method: "set", input: fields, after }),
        remove: (_, context) => context.delete(),
        get: (_, { state }) => state,
      });
      return node;
    });
  }

  /** A running node. */
  get node(): Node {
    return this.hosts.find((it) => it.state === "running")!.value;
  }

  session(key: string) {
    return this.node.session(this.definition, key);
  }

  set(key: string, fields): Promise<void> {
    return this.session(key).set(fields, patient);
  }

  async fill(count: number, fieldsOf: (at: number) => object): Promise<void> {
    for (let from = 0; from < count; from += 500) {
      const numbers = Array.from({ length: Math.min(500, count - from) }, (_, at) => from + at);
      await Promise.all(numbers.map((it) => this.set(keyOf(it), fieldsOf(it))));
    }
  }

  index(name: string, conditions) {
    return this.node.sessions(this.definition).index(name, conditions);
  }

  /** Reads all pages of a query, and returns the keys. */
  async keys(name: string, conditions, options = {}): Promise<string[]> {
    const keys: string[] = [];
    let after;
    for (;;) {
      const { items, next } = await this.index(name, conditions).page({
        ...patient,
        ...options,
        after,
      });
      keys.push(...items.map((it) => it.key));
      if (next === undefined) return keys;
      after = next;
    }
  }

  shardOf(key: string): number {
    return this.node.get(replicationLog).routes("item").shardOf(key)!;
  }

  ownerOf(shard: number): SimNode<Node> {
    const owner = this.node.get(replicationLog).routes("item").owner(shard);
    return this.hosts.find((it) => it.name === owner)!;
  }

  /** Restarts some hosts with a definition, one at a time. */
  async deploy(definition, hosts = this.hosts): Promise<void> {
    for (const host of hosts) {
      this.deployed.set(host.name, definition);
      await host.stop();
      await host.start();
      await this.sim.run(8000);
    }
    if (hosts === this.hosts) this.definition = definition;
  }

  backUp(): Promise<Uint8Array[]> {
    return Array.fromAsync(this.node.get(backups).take());
  }

  restore(file: Uint8Array[], options = {}) {
    return this.node.get(backups).restore(() => file, { overwrite: true, ...options });
  }

  /** Calls a route under `/api/v1/sessions/item/indexes`. */
  admin(method: string, path = "") {
    return this.route(method, "/indexes", path);
  }

  /** Calls a route under `/api/v1/sessions/item`. */
  async route(method: string, group: string, path = "") {
    const found = Promise.withResolvers();
    await using _routes = this.node.with(adminRoutes, (it) => {
      if (it.operations?.some(({ path }) => path.endsWith(`:type${group}`))) found.resolve(it);
    });
    const request = new Request(`http://node/api/v1/sessions/item${group}${path}`, { method });
    const response = await (await found.promise).fetch(request, { administers: true });
    return response.status === 204 ? undefined : await response.json();
  }

  async status(name: string) {
    return (await this.admin("GET")).indexes.find((it) => it.name === name);
  }

  /** Waits until an index has a state, and returns its status. */
  async until(name: string, holds = (it) => it?.state === "ready") {
    for (let tries = 0;; tries++) {
      const status = await this.status(name);
      if (holds(status)) return status;
      assert.ok(tries < 240, JSON.stringify(status));
      await this.sim.run(500);
    }
  }

  /** Runs the product's own check, and returns its faults. */
  async check(name: string) {
    const faults = [];
    for (let after = ""; after !== undefined;) {
      const step = await this.admin("GET", `/${name}/check?${new URLSearchParams({ after })}`);
      faults.push(...step.faults);
      after = step.next;
    }
    return faults;
  }

  get reasons(): string {
    const running = this.hosts.filter((it) => it.state === "running");
    return running.flatMap((it) => it.value.health().reasons).join("\n");
  }
}

export const keyOf = (at: number): string => `k${`${at}`.padStart(5, "0")}`;
export const keysOf = (count: number, keep = (_at: number) => true): string[] =>
  Array.from({ length: count }, (_, at) => at).filter(keep).map(keyOf);
