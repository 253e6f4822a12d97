/** A cluster that hosts accounts as sessions, and transfers between them. */
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import {
  CallError,
  defineSession,
  type Node,
  type Participant,
  type SessionHandlers,
  type TransactionOptions,
} from "../../../mod.ts";
import { controlMethod } from "../../../plugins/data/shards/transactions/wire.ts";
import type { SimNode, Simulation } from "../../../simulation.ts";
import { startCluster } from "./ledger.ts";

export const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
export const patient = { timeout: "60s" };

export const account = defineSession("account", {
  version: 1,
  shards: 3,
  state: z.object({ balance: z.int() }),
  events: z.int(),
  methods: {
    add: { input: z.int(), output: z.int() },
    addLater: { input: z.int(), output: z.int() },
    refuse: { input: z.int(), output: z.int() },
    read: { input: z.string(), output: z.int() },
  },
});

/** A participant without data. A transaction that uses it has its decision in the Raft group. */
const other: Participant<void> = {
  name: "other",
  begin: () => ({ handle: undefined, prepare() {}, release() {} }),
  commit() {},
  abort() {},
  listPrepared: () => [],
};

export function accountHandlers(node: Node): SessionHandlers<typeof account> {
  return {
    create: () => ({ balance: 0 }),
    add(amount, { state, publish }) {
      if (amount !== 0) publish(amount);
      return state.balance += amount;
    },
    addLater(input, { state, setTimer }) {
      setTimer("later", { method: "add", input, after: 100 });
      return state.balance;
    },
    refuse(amount, { state }) {
      state.balance += amount;
      throw new CallError("not_found", "refused");
    },
    read: (key) => node.session(account, key).add(0),
  };
}

function hostAccounts(node: Node): void {
  node.participant(other);
  if (node.self.type !== "sclerotia") return;
  node.host(account, accountHandlers(node), { allow: [{ nodes: ["a", "b", "c", "w"] }] });
}

/** Waits until each shard has three copies and each host is a primary. */
export async function untilPlaced(sim: Simulation, { value }: SimNode<Node>): Promise<void> {
  while (true) {
    const [log] = await value.get(replicationLog).status();
    const copies = log?.shards.map((it) => it.copies) ?? [];
    const inSync = copies.flat().filter((it) => it.role === "primary" || it.role === "backup");
    if (inSync.length === 9) return;
    await sim.run(500);
  }
}

/** Starts a cluster, and finds two keys in different shards. */
export async function start(sim: Simulation) {
  const nodes = await startCluster(sim, hostAccounts);
  await untilPlaced(sim, nodes[0]);
  await balances(nodes[0], ["x"]);
  const routes = () => nodes[0].value.get(replicationLog).routes("account");
  const second = [..."yzuvst"].find((it) => routes().shardOf(it) !== routes().shardOf("x"))!;
  const ownerOf = (key: string) =>
    nodes.find((it) => it.name === routes().owner(routes().shardOf(key)!))!;
  return { nodes, keys: ["x", second], ownerOf };
}

export function transfer(
  { value }: SimNode<Node>,
  [from, to]: string[],
  options?: TransactionOptions,
) {
  return value.transaction(async (tx) => {
    await tx.session(account, from).add(-1);
    await tx.session(account, to).add(1);
  }, options);
}

/** Like `transfer`, with the decision in the Raft group. */
export function transferByRaft(
  { value }: SimNode<Node>,
  [from, to]: string[],
  options?: TransactionOptions,
) {
  return value.transaction(async (tx) => {
    await tx.use(other);
    await tx.session(account, from).add(-1);
    await tx.session(account, to).add(1);
  }, options);
}

export function balances({ value }: SimNode<Node>, keys: readonly string[]): Promise<number[]> {
  return Promise.all(keys.map((it) => value.session(account, it).add(0, patient)));
}

/** Keeps this node's control calls from being sent if `hold` returns true. */
export function holdControl(
  { value }: SimNode<Node>,
  hold: (verb: string, key: string) => boolean,
) {
  return value.use((call, next) => {
    const isHeld = call.side === "client" && call.method === controlMethod &&
      hold((call.input as string[])[0], call.key!);
    return isHeld ? new Promise(() => {}) : next();
  });
}
