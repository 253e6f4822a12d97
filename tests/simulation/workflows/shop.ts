// Orders that use every kind of step, with the checks of their effects.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { flow, queueOf, sleep, workflowOf } from "./fixture.ts";

export const endings = ["completed", "continued", "failed", "cancelled"];
const versions = { 1: flow, 2: workflowOf({ version: 2 }) };
const shipment = workflowOf({}, "shipment");
const labels = queueOf({ attempts: 1000, backoff: "10ms" });
const account = defineSession("account", {
  version: 1,
  shards: 2,
  state: z.int(),
  methods: { add: { input: z.int(), output: z.int() } },
});
const patient = { attempts: 1000, backoff: "200ms" };

async function transfer(tx, id, amount) {
  await tx.session(account, id).add(-amount);
  await tx.session(account, "shop").add(amount);
}

export class Shop {
  readonly orders = [];
  /** The outside world, which applies each idempotency key once. */
  readonly effects = new Map();

  constructor(readonly sim) {}

  host(node, isUpgraded = false) {
    node.host(account, { create: () => 0, add: (amount, context) => context.state += amount });
    node.work(labels, (id, job) => this.effect(id, "label", 1, job.id), { concurrency: 4 });
    node.host(shipment, (id, run) => this.step(run, id, "pack"));
    for (const it of isUpgraded ? [1, 2] : [1]) node.host(versions[it], this.body.bind(this, it));
  }

  async effect(id, name, amount, key) {
    const { random } = this.sim;
    await sleep(random.below(200));
    assert.ok(random.chance(0.95));
    this.effects.set(key, { id, name, amount });
    await sleep(random.below(200));
    return name;
  }

  undo(id, name) {
    return { undo: (_, it) => this.effect(id, name, -1, it.idempotencyKey) };
  }

  step(run, id, name) {
    const work = (it) => this.effect(id, name, 1, it.idempotencyKey);
    return run.step(name, work, { ...patient, ...this.undo(id, name) });
  }

  async body(version, ending, run) {
    const { id } = run;
    await this.step(run, id, "charge");
    const parallel = [
      this.step(run, id, "reserve"),
      run.child("ship", shipment, id, this.undo(id, "pack")),
      run.job("label", labels, id, this.undo(id, "label")),
    ];
    const seen = `${await Promise.race(parallel)} ${run.now()} ${run.random()}`;
    const paid = await run.transaction("pay", (tx) => transfer(tx, id, 5).then(() => seen), {
      ...patient,
      undo: (_, tx) => transfer(tx, id, -5),
    });
    if (paid !== seen) this.sim.fail(`broken: a replay of ${id} sees ${seen}, not ${paid}`);
    const results = await Promise.all(parallel);
    await run.sleep("rest", 300);
    if (ending === "continued") return run.continueAsNew("completed");
    const counts = [await run.signal("count"), await run.signal("count", { timeout: "1h" })];
    if (ending === "failed") throw new Error("no stock");
    return [version, ...results, ...counts];
  }

  /** Starts an order, and resolves when it has ended. */
  async order(node, ending, version = 1) {
    const { sim } = this;
    const order = { id: `order-${this.orders.length}`, ending, version };
    this.orders.push(order);
    const run = node.workflow(versions[version], order.id);
    const insist = async (request) => {
      while (!await request().then(() => true, () => false)) await sim.run(1000);
    };
    await insist(() => run.start(ending));
    for (const count of [1, 2]) {
      await sim.run(sim.random.below(800));
      if (ending === "cancelled" && count === 2) await insist(() => run.cancel());
      else await insist(() => run.signal("count", count, { idempotencyKey: `${count}` }));
    }
    order.outcome = await run.result().catch((it) => it.message);
  }

  async check(node, limitMs = 300_000) {
    await this.sim.until(() => this.orders.every((it) => it.outcome), limitMs).catch(() => {});
    const counts = {
      running: 0,
      waiting: 0,
      blocked: 0,
      stuck: 0,
      completed: 0,
      failed: 0,
      cancelled: 0,
    };
    let earned = 0;
    for (const { id, ending, version, outcome } of this.orders) {
      const run = await node.workflow(flow, id).get();
      const times = { completed: 1, continued: 2 }[ending] ?? 0;
      const state = times > 0 ? "completed" : ending;
      const effects = { charge: 0, reserve: 0, pack: 0, label: 0 };
      for (const it of this.effects.values()) if (it.id === id) effects[it.name] += it.amount;
      const balance = await node.session(account, id).add(0, { timeout: "60s" });
      const error = { failed: "has failed: no stock", cancelled: "was cancelled" }[ending];
      same(run, { state: run?.state, outcome, effects, balance }, {
        state,
        outcome: error
          ? `the run "${id}" of "flow" ${error}`
          : [version, "reserve", "pack", "label", 1, 2],
        effects: { charge: times, reserve: times, pack: times, label: times },
        balance: 0 - 5 * times,
      });
      counts[state]++;
      earned += 5 * times;
    }
    same("the shop's money", await node.session(account, "shop").add(0), earned);
    same("counts", await node.workflows(flow).status(), { name: "flow", counts, versions: {} });
    same("children", (await node.workflows(shipment).status()).versions, {});
    for (const [state, count] of Object.entries(counts)) {
      same(state, (await Array.fromAsync(node.workflows(flow).list(state))).length, count);
    }
  }
}

function same(about, actual, expected) {
  assert.deepEqual(actual, expected, `broken: ${JSON.stringify({ actual, expected, about })}`);
}
