/**
 * `mycnet demo --sessions`: three nodes host accounts and run transfers between them. One node is
 * killed, and then all three at once.
 *
 * The demo passes if every audit, a transaction that reads all accounts, finds the same total.
 */
import { z } from "zod";
import { codeOf, coordination, defineSession, replicationLog } from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import { DemoCluster, type Drill } from "./cluster.ts";

/** A node's report. The counts start at 0 in each process. */
interface State {
  /** True while any one node can fail. */
  isRedundant: boolean;
  transfers: number;
  audits: number;
  /** The balances that the latest audit found. */
  balances: readonly number[];
}

const ids = ["oak", "elm", "ash"];
const owners = ["ada", "bob", "cleo", "dan", "eve", "finn", "gus", "hana"];
const openingBalance = 1000;
const total = owners.length * openingBalance;
const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);

const account = defineSession("account", {
  version: 1,
  shards: 6,
  state: z.object({ balance: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

const drill: Drill<State> = {
  title: "transfers between accounts keep their total through crashes",

  async lead(setting, say) {
    const cast = ids.map((id) => ({ id, type: "sclerotia" as const }));
    await using cluster = await DemoCluster.create<State>(setting, cast);
    /** Waits for more transfers and a new audit on each node. @returns an audit's balances. */
    const progress = async (nodes: readonly string[]): Promise<readonly number[]> => {
      const before = nodes.map((id) => cluster.state(id) ?? { transfers: 0, audits: 0 });
      await cluster.until(`${nodes.join(", ")} commit transfers`, () =>
        nodes.every((id, at) => {
          const state = cluster.state(id);
          return state !== undefined && (state.isRedundant || nodes.length < ids.length) &&
            state.transfers >= before[at].transfers + 10 && state.audits > before[at].audits + 1;
        }));
      return cluster.state(nodes[0])!.balances;
    };
    const show = (balances: readonly number[]) =>
      say(`audit     ${balances.join(" + ")} = ${sum(balances)}`);
    let transfers = 0;
    const count = (nodes: readonly string[]) =>
      transfers += sum(nodes.map((id) => cluster.state(id)!.transfers));

    say(`starting three processes with ${owners.length} accounts of ${openingBalance} each`);
    await cluster.start(ids, "sessions");
    let balances = await progress(ids);
    for (const victims of [["oak"], ids]) {
      show(balances);
      await cluster.kill(victims);
      count(victims);
      say(`kill -9   ${victims.join(", ")}, with transfers in flight`);
      const survivors = ids.filter((id) => !victims.includes(id));
      if (survivors.length > 0) {
        await progress(survivors);
        say(`failover  ${survivors.join(" and ")} continue`);
      }
      await cluster.start(victims, "sessions");
      say(`restart   ${victims.join(", ")}`);
      balances = await progress(ids);
    }
    show(balances);
    return `The total is still ${sum(balances)}, after ${count(ids)} transfers and four kills.`;
  },

  async work(node, host, tell, signal) {
    node.host(account, {
      create: () => ({ balance: openingBalance }),
      add: (amount, { state }) => state.balance += amount,
    });
    const state: State = { isRedundant: false, transfers: 0, audits: 0, balances: [] };
    const failed = new AbortController();
    const over = AbortSignal.any([signal, failed.signal]);
    const repeat = async (pauseMs: number, step: () => Promise<void>): Promise<void> => {
      while (!over.aborted) {
        // Calls and transactions may fail while nodes are down. Those errors have a code.
        await step().catch((error) => codeOf(error) === undefined && failed.abort(error));
        await host.sleep(pauseMs, over).catch(() => {});
      }
    };
    const below = (limit: number) => Math.floor(host.random() * limit);
    const options = { signal: over, timeout: "5s" };
    const transfer = async () => {
      const from = below(owners.length);
      const to = (from + 1 + below(owners.length - 1)) % owners.length;
      const amount = 1 + below(20);
      await node.transaction(async (tx) => {
        await tx.session(account, owners[from]).add(-amount);
        await tx.session(account, owners[to]).add(amount);
      }, options);
      state.transfers++;
    };
    const audit = async () => {
      state.balances = await node.transaction(
        (tx) => Promise.all(owners.map((it) => tx.session(account, it).add(0))),
        options,
      );
      const found = sum(state.balances);
      if (found !== total) throw new Error(`an audit found a total of ${found}, not ${total}`);
      state.audits++;
    };
    const report = async () => {
      state.isRedundant = await isRedundant(node, over).catch(() => false);
      tell(state);
    };
    await Promise.all([repeat(5, transfer), repeat(300, audit), repeat(100, report)]);
    failed.signal.throwIfAborted();
  },
};
export default drill;

/** Whether the Raft group can lose a voter, and every shard has two backups. */
export async function isRedundant(node: Node, signal: AbortSignal): Promise<boolean> {
  const { spare } = await node.get(coordination).status({ signal, timeout: 1000 });
  const logs = await node.get(replicationLog).status();
  const backups = logs.flatMap((it) => it.shards).map(({ copies }) =>
    copies.filter((it) => it.role === "backup")
  );
  return spare === 1 && logs.length > 0 && backups.every((it) => it.length === 2);
}
