// A type that uses everything that resharding has to carry over.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { store } from "../../../core/contracts/store.ts";
import { defineQueue, defineSession } from "../../../mod.ts";
import { patient } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

export const charges = defineQueue("charges", { version: 1, input: z.string() });
export const accountWith = (parts = {}) =>
  defineSession("account", {
    version: 1,
    shards: 2,
    state: z.object({
      balance: z.int(),
      email: z.string().optional(),
      kind: z.string(),
      text: z.string().optional(),
    }),
    events: z.int(),
    indexes: { byEmail: { on: ["email"], unique: true }, byKind: { on: ["kind"] } },
    methods: {
      add: { input: z.int(), output: z.int() },
      balance: { input: z.void(), output: z.int(), readOnly: true },
      claim: { input: z.string(), output: z.void() },
      describe: { input: z.string(), output: z.void() },
      renewIn: { input: z.int(), output: z.void() },
      renew: { input: z.void(), output: z.void() },
      hang: { input: z.int(), output: z.void() },
      remove: { input: z.void(), output: z.void() },
    },
    ...parts,
  });
export const account = accountWith();
export const keysOf = (count: number) =>
  Array.from({ length: count }, (_, at) => `org${at % 5}/${at}`);

export class World {
  cluster!: ProgramCluster;
  /** The input of each job that has run, by its id. */
  readonly charged = new Map<string, string>();

  constructor(readonly sim, readonly type) {}

  static async start(
    sim,
    names: string,
    type = account,
    hosts = names,
    plugins = {},
  ): Promise<World> {
    const world = new World(sim, type);
    world.cluster = await ProgramCluster.start(sim, names, world.program(type), hosts, plugins);
    return world;
  }

  program = (type) => (node) => {
    node.work(charges, (key, { id }) => void this.charged.set(id, key));
    return node.host(type, {
      create: () => ({ balance: 0, kind: "plain" }),
      add(amount, { state, publish }) {
        state.balance += amount;
        publish(state.balance);
        return state.balance;
      },
      balance: (_, { state }) => state.balance,
      claim: (email, { state }) => void (state.email = email),
      describe: (text, { state }) => void (state.text = text),
      renewIn: (after, { setTimer }) => setTimer("renew", { method: "renew", after }),
      renew: (_, { key, queue }) => void queue(charges).add(key),
      hang: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
      remove: (_, context) => context.delete(),
    });
  };

  get node() {
    return [...this.cluster.nodes.values()].find((it) => it.state === "running")!.value;
  }

  session(key: string, node = this.node) {
    return node.session(this.type, key);
  }

  reshard(options, name = "a") {
    return this.cluster.node(name).get(sessions).reshard(this.type.name, options);
  }

  async addToEach(keys: string[], amount: number): Promise<void> {
    await Promise.all(keys.map((it) => this.session(it).add(amount, patient)));
  }

  async assertBalances(keys: string[], expected: number): Promise<void> {
    const balances = await Promise.all(
      keys.map((it) => this.session(it).balance(undefined, patient)),
    );
    assert.deepEqual(balances, keys.map(() => expected));
  }

  /** Asserts that only one generation has records and files. */
  async assertSwept(shards: number): Promise<void> {
    await this.sim.run(20_000);
    const prefix = `${this.type.name}/`;
    const { entries } = await this.node.get(coordination).read(shardsTable, { prefix });
    assert.equal(entries.filter((it) => /\/[\d.]+$/.test(it.key)).length, shards);
    for (const [name, { value }] of this.cluster.nodes) {
      const files = (await value.get(store).list()).filter((it) => it.startsWith("shards-account"));
      const generations = new Set(files.map((it) => /\.[gr]\d+/.exec(it)?.[0]));
      assert.ok(generations.size <= 1, `${name}: ${files}`);
    }
  }
}
