// Clusters of a bank, for the simulations of listing, backup and restore.
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { defineSession, type Node } from "../../../mod.ts";
import { adminRoutes, backups } from "../../../plugin.ts";
import { readBlocks } from "../../../plugins/shared/backup/file.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 };
export const patient = { timeout: "60s" };

export const accountParts = {
  version: 1,
  shards: 4,
  state: z.object({ balance: z.int(), notes: z.string().optional() }),
  events: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    announce: { input: z.int(), output: z.void() },
    note: { input: z.string(), output: z.void() },
    later: { input: z.object({ method: z.string(), after: z.number() }), output: z.void() },
    fail: { input: z.int(), output: z.void() },
    close: { input: z.void(), output: z.void() },
  },
};
export const account = defineSession("account", accountParts);

const handlers = {
  create: () => ({ balance: 0 }),
  migrate: ({ balance }) => ({ balance: 100 * balance }),
  add: (amount, { state }) => state.balance += amount,
  announce: (event, { publish }) => publish(event),
  note: (notes, { state }) => void (state.notes = notes),
  later: (timer, { setTimer }) => setTimer("later", { ...timer, input: 1000 }),
  fail() {
    throw new Error("it always fails");
  },
  close: (_, context) => context.delete(),
};

/** A participant without data. A transaction that uses it has its decision in the Raft group. */
export const other = {
  name: "other",
  begin: () => ({ handle: undefined, prepare() {}, release() {} }),
  commit() {},
  abort() {},
  listPrepared: () => [],
};

/** Downloads a Raft backup, or with a body restores one. */
export async function raftState(node: Node, body?: Uint8Array): Promise<Uint8Array> {
  const path = "/api/v1/coordination/state";
  const request = new Request(`http://node${path}`, body && { method: "POST", body });
  const answer = Promise.withResolvers<Response>();
  await using _asking = node.with(adminRoutes, (it) => {
    if (it.path === path) answer.resolve(it.fetch(request, {}));
  });
  const response = await answer.promise;
  if (!response.ok) throw new Error(await response.text());
  return await response.bytes();
}

export class Bank {
  readonly hosts: SimNode<Node>[] = [];

  constructor(readonly sim: Simulation, readonly options) {}

  /** Starts a cluster of its own, with one host for each letter. */
  static async start(sim: Simulation, names: string, options = {}): Promise<Bank> {
    const bank = new Bank(sim, { definition: account, cluster: names, ...options });
    for (const name of names) bank.hosts.push(await bank.add(name, "sclerotia"));
    await sim.run(names.length > 1 ? 15_000 : 2000);
    return bank;
  }

  add(name: string, type: string, hosts = type === "sclerotia"): Promise<SimNode<Node>> {
    const { cluster, plugins, setUp } = this.options;
    const seeds = this.hosts.map((it) => `${it.name}:7000`);
    const start = simulatedNode({
      node: { type, cluster },
      plugins: { static: { seeds }, file: {}, raft: { bootstrap: seeds.length === 0 }, ...plugins },
    });
    return this.sim.node(name, async (host, context) => {
      const node = await start(host, context);
      node.participant(other);
      if (hosts) node.host(this.options.definition, handlers);
      setUp?.(node);
      return node;
    });
  }

  get node(): Node {
    return this.hosts[0].value;
  }

  session(key: string) {
    return this.node.session(account, key);
  }

  async fill(keys: string[], balance = 1): Promise<void> {
    for (let at = 0; at < keys.length; at += 500) {
      await Promise.all(
        keys.slice(at, at + 500).map((it) => this.session(it).add(balance, patient)),
      );
    }
  }

  list(options?) {
    return Array.fromAsync(this.node.sessions(this.options.definition).list(options));
  }

  async balances(): Promise<Record<string, number>> {
    return Object.fromEntries((await this.list()).map((it) => [it.key, it.state.balance]));
  }

  backUp(): Promise<Uint8Array[]> {
    return Array.fromAsync(this.node.get(backups).take());
  }

  restore(file: Uint8Array[], options?) {
    return this.node.get(backups).restore(() => file, options);
  }
}

export const numbered = (count: number): string[] =>
  Array.from({ length: count }, (_, at) => `k${`${at}`.padStart(5, "0")}`);

/** Returns the balances and the values of stores in a file. */
export async function contentsOf(file: Uint8Array[]) {
  const [balances, values] = [{}, {}];
  for await (const { block } of readBlocks(file, "the file", undefined)) {
    for (const [key, , state] of block.type === "account" ? block.sessions : []) {
      if (key in balances) throw new Error(`${key} is in the file twice`);
      balances[key] = decode(state).balance;
    }
    for (const [key, value] of block.records ?? []) values[key] = decode(value);
  }
  return { balances, values };
}
