/** Transactions with an idempotency key. */
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import { defineSession, type Node, type TransactionOptions } from "../../../mod.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario, withSeed } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import {
  coordinationState,
  injectFaults,
  Ledger,
  pending,
  startCluster,
  untilFinished,
} from "./ledger.ts";
import { restartPlugins } from "../../harness/reload.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const hour = 3600 * 1000;
const patient = { timeout: "60s" };

const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

/** A cluster that counts each order in a ledger and, if it hosts sessions, in a session. */
class Shop {
  /** It is slower than a shard, so the decision follows its prepare. */
  readonly ledger: Ledger = new Ledger("orders", 15);
  nodes: SimNode<Node>[] = [];
  /** The number of times that an order's body has started. */
  runs = 0;
  /** The number of orders that have failed with `transaction_unknown`. */
  unknown = 0;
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
  order({ value }: SimNode<Node>, customer: number, options?: TransactionOptions): Promise<string> {
    return value.transaction(async (tx) => {
      this.runs++;
      if (this.#hasSessions) await tx.session(counter, `${customer % 10}`).add(1);
      (await tx.use(this.#clients.get(value)!))(customer, 1);
      return tx.id;
    }, { idempotencyKey: `order-${customer}`, ...options }).catch((error) => {
      if (error.code === "transaction_unknown") this.unknown++;
      throw error;
    });
  }
}

function hostCounters(node: Node): void {
  node.host(counter, { create: () => ({ count: 0 }), add: (n, { state }) => state.count += n });
}

/** Starts a cluster of one node. */
function single(sim: Simulation): Promise<SimNode<Node>> {
  const start = simulatedNode({ plugins: { raft: true } });
  return sim.node("a", async (host, context) => {
    const node = await start(host, context);
    hostCounters(node);
    return node;
  });
}

/** Waits until every shard is on all three full nodes. */
async function untilCopied(sim: Simulation, { value }: SimNode<Node>): Promise<void> {
  const isInSync = ({ role }: { role: string }) => role === "primary" || role === "backup";
  while (true) {
    const shards = (await value.get(replicationLog).status()).flatMap((it) => it.shards);
    if (shards.every((it) => it.copies.filter(isInSync).length === 3)) return;
    await sim.run(500);
  }
}

/** Orders on one node after another until it gets an answer. A crashed node gives none. */
async function insist(
  sim: Simulation,
  shop: Shop,
  order: (node: SimNode<Node>) => Promise<string>,
) {
  while (true) {
    const node = sim.random.pick(shop.nodes.filter((it) => it.state === "running"));
    const silence = sim.run(12_000).then(() => undefined);
    const answer = await Promise.race([order(node).catch(() => sim.run(200)), silence]);
    if (typeof answer === "string") return answer;
  }
}

/** 250 customers order, while the worker loses the response to a decision. */
async function checkout(sim: Simulation, hasKeys: boolean): Promise<void> {
  const shop = await Shop.start(sim, { hasSessions: hasKeys });
  const { nodes, ledger } = shop;
  const options = { timeout: "3s", ...!hasKeys && { idempotencyKey: undefined } };
  const customers = Promise.all(Array.from({ length: 250 }, async (_, customer) => {
    await sim.run(customer * 50);
    return await insist(sim, shop, (node) => shop.order(node, customer, options));
  }));
  await sim.run(1000);
  const hasPrepared = () => ledger.prepared.keys().some((xid) => xid.includes(":w:"));
  await sim.until(() => !hasPrepared());
  await sim.until(hasPrepared);
  sim.partitionOneWay(["a", "b", "c"], ["w"]);
  await sim.until(() => shop.unknown > 0);
  sim.heal();
  if (hasKeys) await injectFaults(sim, nodes, 3);
  const answers = await customers;
  if (hasKeys) await assertHeals(sim, nodes);
  await untilFinished(sim, nodes[0]);
  assert.equal(ledger.total, 250, `250 customers have made ${ledger.total} orders`);
  const keys = Array.from({ length: 10 }, (_, it) => `${it}`);
  const counts = await Promise.all(keys.map((it) => nodes[0].value.session(counter, it).add(0)));
  assert.deepEqual(counts, keys.map(() => 25));
  assert.deepEqual(answers.sort(), [...ledger.committed].map((it) => it.split(":")[2]).sort());
}

extendedScenario("250 customers who retry make 250 orders", once, (sim) => checkout(sim, true));

Deno.test("without keys, the same customers make too many orders", async () => {
  const run = simulate(withSeed(once, 1), (sim) => checkout(sim, false));
  await assert.rejects(run, /have made 2[5-9]\d orders/);
});

extendedScenario(
  "a repeat learns the outcome of an attempt that was cut short",
  once,
  async (sim) => {
    const shop = await Shop.start(sim);
    const { nodes, nodes: [w, a], ledger } = shop;
    assert.deepEqual(await a.value.get(replicationLog).status(), [], "shards before their use");
    await shop.order(w, 0);
    await untilCopied(sim, a);

    // The decision is stored, but its coordinator does not hear that.
    const first = shop.order(w, 1);
    await sim.until(() => ledger.prepared.size === 1);
    sim.partitionOneWay(["a", "b", "c"], ["w"]);
    const id = await shop.order(a, 1);
    assert.deepEqual([ledger.total, shop.runs], [2, 2], "a repeat has overtaken the database");
    await assert.rejects(first, { code: "transaction_unknown", remedy: /same idempotency key/ });
    sim.heal();
    assert.equal(await shop.order(w, 1, patient), id);

    // The coordinator crashes before its decision.
    ledger.ignores = ["prepare"];
    void shop.order(w, 2);
    await sim.run(500);
    ledger.ignores = [];
    await assert.rejects(shop.order(a, 2, { timeout: "1s" }), { code: "transaction_unknown" });
    const repeat = shop.order(a, 2, patient);
    w.crash();
    await repeat;
    await w.start();
    assert.deepEqual([ledger.total, shop.runs], [3, 4]);

    // All nodes crash after the decision.
    ledger.ignores = ["commit"];
    void shop.order(w, 3);
    await sim.run(500);
    await assert.rejects(shop.order(a, 3, { timeout: "1s" }), { code: "transaction_incomplete" });
    for (const node of nodes) node.crash();
    ledger.ignores = [];
    for (const node of nodes) await node.start();
    await shop.order(w, 3, patient);
    assert.equal(await shop.order(w, 1, patient), id);
    assert.deepEqual([ledger.total, shop.runs], [4, 5]);
  },
);

scenario("keys outlast a restore of the coordination store", once, async (sim) => {
  const shop = await Shop.start(sim);
  const { nodes: [w, a], ledger } = shop;
  await shop.order(w, 0);
  await untilCopied(sim, a);
  const backup = await coordinationState(a);
  const id = await shop.order(w, 1);
  void shop.order(w, 2);
  await sim.until(() => ledger.prepared.size === 1);
  w.crash();
  await coordinationState(a, backup);
  assert.equal(await shop.order(a, 1, patient), id);
  await assert.rejects(shop.order(a, 2), { code: "transaction_unknown" });
  const [doubt] = await pending(a);
  await a.value.get(transactions).resolve(doubt.id, "abort");
  assert.notEqual(await shop.order(a, 2, patient), doubt.id);
  assert.equal(ledger.total, 3);
});

scenario("repeats get equal results for 24 hours, also without changes", once, async (sim) => {
  const a = await single(sim);
  let runs = 0;
  const body = () => ({ run: ++runs, at: new Date(5), zero: -0, none: undefined, big: 2n ** 70n });
  const run = (idempotencyKey: string) => a.value.transaction(body, { idempotencyKey });
  const [first, ...repeats] = await Promise.all([run("x"), run("x"), run("x")]);
  await restartPlugins(a.value);
  assert.deepEqual([...repeats, await run("x")], [first, first, first]);
  runs = 10;
  for (const _ of [1, 2]) {
    assert.equal(await a.value.transaction(() => void runs++, { idempotencyKey: "y" }), undefined);
  }
  assert.equal(runs, 11);
  a.clock.step(23.9 * hour);
  await sim.run(61_000);
  assert.deepEqual(await run("x"), first);
  a.clock.step(2.6 * hour);
  await sim.run(61_000);
  assert.equal((await run("x")).run, 12);
});

scenario("an aborted attempt leaves its key free", once, async (sim) => {
  const { value: node } = await single(sim);
  const add = <T>(idempotencyKey: string, end: (count: number) => T) =>
    node.transaction(async (tx) => end(await tx.session(counter, "x").add(1)), { idempotencyKey });
  await assert.rejects(add("k", () => assert.fail("sold out")), /sold out/);
  await assert.rejects(add("k", () => ({ next() {} })), {
    code: "invalid_argument",
    message: /result\.next: a function/,
  });
  await assert.rejects(add("k", () => new Uint8Array(256 * 1024)), { code: "too_large" });
  await assert.rejects(add("k", () => new Promise(() => {})), { code: "deadline_exceeded" });
  await assert.rejects(add("k", () => node.transaction(() => {}, { idempotencyKey: "k" })), {
    code: "too_deep",
  });
  for (const key of ["", "é".repeat(129), "\ud800", 7, null]) {
    await assert.rejects(add(key as string, () => {}), { code: "invalid_argument" });
  }
  assert.equal(await add("k", (count) => count), 1);
  assert.equal((await add("é".repeat(128), () => new Uint8Array(256_000))).length, 256_000);
});

scenario("a key commits once across retries after conflicts", once, async (sim) => {
  const { value: node, host } = await single(sim);
  let runs = 0;
  const cross = (keys: string) =>
    node.transaction(async (tx) => {
      runs++;
      await tx.session(counter, keys[0]).add(1);
      await host.sleep(50);
      return await tx.session(counter, keys[1]).add(1);
    }, { idempotencyKey: keys });
  const results = await Promise.all(["xy", "yx", "xy", "yx"].map(cross));
  assert.ok(runs > 2);
  assert.deepEqual(results.slice(2), results.slice(0, 2));
  assert.equal(await node.session(counter, "x").add(0), 2);
  const keys = Array.from({ length: 100 }, (_, it) => `${it}`);
  await node.transaction((tx) => Promise.all(keys.map((it) => tx.session(counter, it).add(1))), {
    idempotencyKey: "the key is not one of the 100",
  });
});

scenario("a body that fails because a repeat took its key gets that result", once, async (sim) => {
  const [w, a] = await startCluster(sim, () => {});
  const options = { ...patient, idempotencyKey: "k" };
  const started = Promise.withResolvers<void>();
  const repeated = Promise.withResolvers<void>();
  const first = w.value.transaction(async () => {
    started.resolve();
    await repeated.promise;
    throw new Error("sold out");
  }, options);
  await started.promise;
  sim.partition(["w"], ["a", "b", "c"]);
  assert.equal(await a.value.transaction(() => "order", options), "order");
  repeated.resolve();
  const [result] = await Promise.all([first, sim.run(2000).then(() => sim.heal())]);
  assert.equal(result, "order");
});
