/** Transactions with an idempotency key. */
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { codeOf, defineSession, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { injectFaults, Ledger, startCluster, untilFinished } from "./ledger.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;

const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

/** A cluster that counts each order in a ledger and, if it hosts sessions, in a session. */
class Shop {
  readonly ledger: Ledger = new Ledger("orders", 2);
  nodes: SimNode<Node>[] = [];
  /** The number of times that an order's body has started. */
  runs = 0;
  readonly #clients = new WeakMap<Node, ReturnType<Ledger["client"]>>();
  #hasSessions = false;

  static async start(sim: Simulation, { hasSessions = false } = {}): Promise<Shop> {
    const shop = new Shop();
    shop.#hasSessions = hasSessions;
    shop.nodes = await startCluster(sim, (node, host) => {
      shop.#clients.set(node, shop.ledger.client(host));
      node.participant(shop.#clients.get(node)!);
      if (hasSessions && node.self.type === "sclerotia") hostCounters(node);
    });
    return shop;
  }

  /** Makes an order for a customer, and returns the id of the attempt that made it. */
  order({ value }: SimNode<Node>, customer: number, options = {}): Promise<string> {
    return value.transaction(async (tx) => {
      this.runs++;
      if (this.#hasSessions) await tx.session(counter, `${customer % 10}`).add(1);
      (await tx.use(this.#clients.get(value)!))(customer, 1);
      return tx.id;
    }, { idempotencyKey: `order-${customer}`, ...options });
  }
}

function hostCounters(node: Node): void {
  node.host(counter, { create: () => ({ count: 0 }), add: (n, { state }) => state.count += n });
}

/** 250 customers order during faults. Each tries on one node after another until it has an answer. */
async function checkout(sim: Simulation, options: object): Promise<void> {
  const shop = await Shop.start(sim, { hasSessions: true });
  const { nodes, ledger } = shop;
  const answers: string[] = [];
  let answered = 0;
  let unknown = 0;
  const ask = (customer: number): void => {
    const node = sim.random.pick(nodes.filter((it) => it.state === "running"));
    const { incarnation } = node;
    let isOver = false;
    const end = (answer?: string) => {
      if (isOver) return;
      isOver = true;
      if (answer === undefined) return void sim.run(200).then(() => ask(customer));
      answers[customer] = answer;
      answered++;
    };
    shop.order(node, customer, options).then(end, (error) => {
      if (codeOf(error) === "transaction_unknown") unknown++;
      end();
    });
    // A crashed node never answers.
    void sim.run(12_000).then(() => node.incarnation !== incarnation && end());
  };
  const customers = (async () => {
    for (let customer = 0; customer < 250; customer++) {
      ask(customer);
      await sim.run(60);
    }
  })();
  // The worker loses the response to a decision.
  await sim.run(3000);
  const isLoser = (xid: string) => xid.includes(":w:");
  await sim.until(() => ledger.prepared.keys().some(isLoser));
  await sim.run(3);
  sim.partitionOneWay(["a", "b", "c"], ["w"]);
  await sim.run(12_000);
  sim.heal();
  await injectFaults(sim, nodes, 3);
  await customers;
  await sim.until(() => answered === 250, 120_000);
  await assertHeals(sim, nodes);
  await untilFinished(sim, nodes[0]);
  assert.equal(ledger.total, 250, "the number of orders is wrong");
  assert.ok(unknown > 0);
  const keys = Array.from({ length: 10 }, (_, it) => `${it}`);
  const counts = await Promise.all(keys.map((it) => nodes[0].value.session(counter, it).add(0)));
  assert.deepEqual(counts, keys.map(() => 25));
  const committed = [...ledger.committed].map((it) => it.split(":")[2]);
  assert.deepEqual(answers.toSorted(), committed.sort());
}

scenario("250 customers who retry make 250 orders", once, (sim) => checkout(sim, {}));

scenario("a key commits once, also if its transaction wrote nothing", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  await sim.run(5000);
  assert.deepEqual(await node.get(replicationLog).status(), []);
  let runs = 0;
  const body = () => ({ run: ++runs, at: new Date(5), zero: -0, none: undefined, big: 2n ** 70n });
  const run = (idempotencyKey: string) => node.transaction(body, { idempotencyKey });
  const [first, ...repeats] = await Promise.all([run("a"), run("a"), run("a")]);
  assert.deepEqual([...repeats, await run("a")], [first, first, first]);
  assert.equal((await run("b")).run, runs);
  for (const _ of [1, 2]) {
    assert.equal(await node.transaction(() => void runs++, { idempotencyKey: "c" }), undefined);
  }
});
