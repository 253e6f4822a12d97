/** A model of an external database with two-phase commit, and a cluster that uses two of them. */
import assert from "node:assert/strict";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { type PendingTransaction, transactions } from "../../../core/contracts/transactions.ts";
import type { Host, Node, Participant, TransactionOptions } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";

type Work = Map<number, number>;

/** Accounts that start at 0. They survive the crashes of all nodes. */
export class Ledger {
  readonly name: string;
  readonly balances: Map<number, number> = new Map();
  readonly prepared: Map<string, Work> = new Map();
  readonly committed: Set<string> = new Set();
  /** Runs when a request arrives, and may throw. */
  onRequest: (verb: string) => void = () => {};
  /** The requests that are dropped without a response. */
  ignores: readonly string[] = [];
  /** The number of branches that have not been released. */
  branches = 0;
  /** True if it tells the coordinator that a failover can revert it, as PostgreSQL does. */
  isRevertible = false;
  /** The time that a request takes to arrive, and its response to return, in ms. */
  latencyMs: number;

  constructor(name: string, latencyMs: number) {
    this.name = name;
    this.latencyMs = latencyMs;
  }

  get total(): number {
    return this.balances.values().reduce((a, b) => a + b, 0);
  }

  /** Returns one node's client. Its handle adds an amount to an account. */
  client(host: Host): Participant<(account: number, amount: number) => void> {
    const request = async <T>(verb: string, run: () => T) => {
      await host.sleep(this.latencyMs);
      this.onRequest(verb);
      if (this.ignores.includes(verb)) await new Promise(() => {});
      const result = run();
      await host.sleep(this.latencyMs);
      return result;
    };
    return {
      name: this.name,
      begin: ({ retry }) => {
        const work: Work = new Map();
        const isLocked = () =>
          this.prepared.values().some((other) => work.keys().some((it) => other.has(it)));
        this.branches++;
        return {
          ...this.isRevertible && { isRevertible: true, receipt: "1" },
          handle: (account, amount) => void work.set(account, (work.get(account) ?? 0) + amount),
          prepare: (xid) =>
            request("prepare", () => {
              if (isLocked()) retry(new Error("an account is locked"));
              else this.prepared.set(xid, work);
            }),
          release: () => void this.branches--,
        };
      },
      commit: (xid) => request("commit", () => this.#commit(xid)),
      abort: (xid) => request("abort", () => void this.prepared.delete(xid)),
      listPrepared: () => request("list", () => [...this.prepared.keys()]),
      hasCommitted: (xid) => request("status", () => this.committed.has(xid)),
    };
  }

  #commit(xid: string): void {
    for (const [account, amount] of this.prepared.get(xid) ?? []) {
      this.balances.set(account, (this.balances.get(account) ?? 0) + amount);
    }
    if (this.prepared.delete(xid)) this.committed.add(xid);
  }
}

/** Starts the full nodes `a`, `b` and `c`, and the worker `w`. Returns the worker first. */
export async function startCluster(
  sim: Simulation,
  setUp: (node: Node, host: Host) => void,
): Promise<SimNode<Node>[]> {
  // At the default of 100 ms, most events would be pings, on which atomicity does not depend.
  const peers = { healthCheck: { activeInterval: "500ms" } };
  const plugins = { static: { seeds: ["a:7000", "b:7000", "c:7000"] }, raft: true, peers };
  const nodes: SimNode<Node>[] = [];
  for (const name of "abcw") {
    const start = simulatedNode({
      node: { type: name === "w" ? "rhizomorph" : "sclerotia" },
      plugins,
    });
    nodes.push(
      await sim.node(name, async (host, context) => {
        const node = await start(host, context);
        setUp(node, host);
        return node;
      }),
    );
  }
  await untilWhole(sim, nodes[3]);
  return [nodes[3], ...nodes.slice(0, 3)];
}

/** Waits until the Raft group tolerates a failure, and returns its leader's id. */
export async function untilWhole(sim: Simulation, node: SimNode<Node>): Promise<string> {
  while (true) {
    const { spare, leader } = await node.value.get(coordination).status({ timeout: "60s" });
    if (spare >= 1 && leader !== undefined) return leader;
    await sim.run(250);
  }
}

/** Lists the cluster's unfinished transactions. */
export function pending({ value }: SimNode<Node>): Promise<readonly PendingTransaction[]> {
  return value.get(transactions).pending();
}

/** Waits until no transaction has a record. */
export async function untilFinished(sim: Simulation, node: SimNode<Node>): Promise<void> {
  const untilMs = sim.now + 60_000;
  while ((await pending(node).catch(() => [undefined])).length > 0) {
    if (sim.now > untilMs) assert.deepEqual(await pending(node), []);
    await sim.run(200);
  }
}

/** Downloads a backup of the coordination store, or restores one. */
export async function coordinationState(
  { value }: SimNode<Node>,
  restore?: Uint8Array<ArrayBuffer>,
): Promise<Uint8Array<ArrayBuffer>> {
  const path = "/api/v1/coordination/state";
  let routes: AdminRoutes | undefined;
  await using _found = value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.path === path) routes = it;
  });
  const init = restore && { method: "POST", body: restore };
  const request = new Request(`http://node${path}`, init);
  return await (await routes!.fetch(request, { administers: true })).bytes();
}

/** A cluster whose nodes all have both ledgers. The second ledger is the slower one. */
export class Bank {
  readonly ledgers: readonly [Ledger, Ledger] = [new Ledger("left", 1), new Ledger("right", 4)];
  nodes: SimNode<Node>[] = [];
  readonly #clients = new WeakMap<Node, ReturnType<Ledger["client"]>[]>();

  static async start(sim: Simulation): Promise<Bank> {
    const bank = new Bank();
    bank.nodes = await startCluster(sim, (node, host) => {
      const clients = bank.ledgers.map((it) => it.client(host));
      bank.#clients.set(node, clients);
      for (const it of clients) node.participant(it);
    });
    return bank;
  }

  /** Moves 1 from an account of the first ledger to the same account of the second. */
  transfer({ value }: SimNode<Node>, account = 0, options?: TransactionOptions): Promise<void> {
    const [from, to] = this.#clients.get(value)!;
    return value.transaction(async (tx) => {
      (await tx.use(from))(account, -1);
      (await tx.use(to))(account, 1);
    }, options);
  }

  /** Waits for recovery, then checks that every transfer has happened in both ledgers or neither. */
  async settle(sim: Simulation, node: SimNode<Node>): Promise<void> {
    await untilFinished(sim, node);
    await sim.until(() => this.ledgers.every((it) => it.prepared.size === 0));
    assert.equal(this.ledgers[0].total + this.ledgers[1].total, 0, "the sum has changed");
  }
}

/** Crashes, stops, pauses and partitions one node at a time, and leaves all of them running. */
export async function injectFaults(
  sim: Simulation,
  nodes: readonly SimNode<Node>[],
  count: number,
): Promise<void> {
  const { random } = sim;
  for (let i = 0; i < count; i++) {
    await sim.run(random.below(1500));
    const node = random.pick(nodes);
    const others = nodes.filter((it) => it !== node).map((it) => it.name);
    const forMs = random.below(4000);
    const kind = random.pick(["crash", "crash", "stop", "pause", "partition", "mute"]);
    sim.note(`fault: ${kind} ${node.name} for ${forMs} ms`);
    if (kind === "crash") node.crash({ connections: random.pick(["silent", "reset", "clean"]) });
    else if (kind === "stop") await node.stop();
    else if (kind === "pause") node.pause(forMs);
    else if (kind === "mute") sim.partitionOneWay([node.name], others);
    else sim.partition([node.name], others);
    await sim.run(forMs);
    sim.heal();
    if (kind === "crash" || kind === "stop") await node.start();
  }
}

/**
 * Runs `transfer` repeatedly on every node while `during` runs.
 * @returns the numbers of transfers that have committed, and that may have.
 */
export async function underLoad(
  sim: Simulation,
  nodes: readonly SimNode<Node>[],
  transfer: (node: SimNode<Node>) => Promise<unknown>,
  during: () => Promise<void>,
): Promise<{ committed: number; unknown: number }> {
  const counts = { started: 0, committed: 0, aborted: 0 };
  let isDone = false;
  const load = (async () => {
    while (!isDone) {
      await sim.run(sim.random.below(200));
      for (const node of nodes.filter((it) => it.state === "running")) {
        counts.started++;
        transfer(node).then(() => counts.committed++, ({ code }) => {
          if (code === "transaction_incomplete") counts.committed++;
          else if (code !== "transaction_unknown") counts.aborted++;
        });
      }
    }
  })();
  await during();
  isDone = true;
  await load;
  await sim.run(15_000);
  const { started, committed, aborted } = counts;
  return { committed, unknown: started - committed - aborted };
}
