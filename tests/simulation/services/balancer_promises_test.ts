// Every built-in balancer keeps its promises while servers join, leave, slow down and fail.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  CallError,
  type CallOptions,
  defineService,
  type Node,
  serviceError,
} from "../../../mod.ts";
import { services } from "../../../plugin.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

const shop = defineService("shop", {
  version: 1,
  methods: { where: { input: z.void(), output: z.string(), idempotent: true } },
  errors: { databaseDown: z.object({}) },
});

const faults = {
  bug: () => new Error("broken"),
  declared: () => serviceError(shop, "databaseDown", {}),
  limited: () => new CallError("rate_limited", "too many calls"),
  overloaded: () => new CallError("overloaded", "too many calls"),
};
type Condition = "slow" | keyof typeof faults;

/** A caller, and servers that take 20 ms for a call unless they have a condition. */
class Shop {
  readonly conditions = new Map<string, Condition>();
  readonly #servers = new Map<string, Node>();
  #arrivals: string[] = [];
  readonly sim: Simulation;
  readonly front: Node;

  constructor(sim: Simulation, front: Node) {
    this.sim = sim;
    this.front = front;
  }

  async join(id: string): Promise<void> {
    const start = simulatedNode({ plugins: { static: { seeds: ["front:7000"] } } });
    const { value: node } = await this.sim.node(id, start);
    this.#servers.set(id, node);
    node.serve(shop, { where: () => this.#serve(id) });
    await this.sim.run(1500);
  }

  async leave(id: string): Promise<void> {
    await this.#servers.get(id)!.cluster.leave();
    await this.sim.stop(id);
  }

  /** Six users make 240 calls without retries. Returns the share that one server got. */
  async shareOf(id: string, options?: CallOptions): Promise<number> {
    const { where } = this.front.client(shop);
    this.#arrivals = [];
    let left = 240;
    const user = async () => {
      while (left > 0) {
        left--;
        await where(undefined, { attempts: 1, ...options }).catch(() => {});
        await this.#sleep(10 * this.sim.random.float());
      }
    };
    await Promise.all(Array.from({ length: 6 }, user));
    return this.#arrivals.filter((it) => it === id).length / this.#arrivals.length;
  }

  /** Returns the server of each of 40 affinity keys, which are all called at once. */
  places(options?: CallOptions): Promise<string[]> {
    const { where } = this.front.client(shop);
    const call = (key: number) => where(undefined, { affinity: `cart ${key}`, ...options });
    return Promise.all(Array.from({ length: 40 }, (_, key) => call(key)));
  }

  async #serve(id: string): Promise<string> {
    this.#arrivals.push(id);
    const condition = this.conditions.get(id);
    if (condition !== undefined && condition !== "slow") throw faults[condition]();
    await this.#sleep(condition === "slow" ? 400 : 20);
    return id;
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.sim.scheduler.after(ms, () => resolve()));
  }
}

function test(name: string, plugins: object, body: (it: Shop) => Promise<void>): void {
  Deno.test(name, async () => {
    await simulate({ seed: 1 }, async (sim) => {
      const front = await sim.node("front", simulatedNode({ plugins: { ...plugins } }));
      await body(new Shop(sim, front.value));
    });
  });
}

function assertBetween(share: number, least: number, most: number, what: string): void {
  assert.ok(share >= least && share <= most, `${what} got a share of ${share}`);
}

/** What a balancer promises for calls without an affinity key. */
interface Promises {
  readonly avoidsSlow: boolean;
  readonly followsWeights: boolean;
  /** How far the share of one of several equal servers may be from theirs. Default 0.1. */
  readonly margin?: number;
}

const byCost: Promises = { avoidsSlow: true, followsWeights: true };
const balancers: Readonly<Record<string, Promises>> = {
  adaptive: byCost,
  adaptive_bandwidth: byCost,
  consistent_hash: byCost,
  latency: byCost,
  least_connections: byCost,
  load: byCost,
  locality: byCost,
  // Its first predictions for a server are rough.
  "mycnet.learned": { ...byCost, margin: 0.2 },
  operation: byCost,
  sticky: byCost,
  round_robin: { avoidsSlow: false, followsWeights: false },
  weighted: { avoidsSlow: false, followsWeights: true },
};

for (const [balancer, { avoidsSlow, followsWeights, margin = 0.1 }] of Object.entries(balancers)) {
  test(`${balancer} sends calls to servers that work`, { services: { balancer } }, async (it) => {
    for (const id of ["a", "b"]) await it.join(id);
    assertBetween(await it.shareOf("a"), 0.5 - margin, 0.5 + margin, "one of two");

    it.front.get(services).setRoute("shop", { weights: { a: 49, b: 1 } });
    const light = await it.shareOf("b");
    if (followsWeights) assertBetween(light, 0, 0.05, "a light server");
    else assertBetween(light, 0.49, 0.51, "a light server");
    it.front.get(services).setRoute("shop", {});

    await it.join("c");
    assertBetween(await it.shareOf("c"), 1 / 3 - margin, 1 / 3 + margin, "a new server");

    for (const fault of ["declared", "limited"] as const) {
      it.conditions.set("a", fault);
      assertBetween(await it.shareOf("a"), 0.01, 0.39, `a server that fails (${fault})`);
      assert.equal(it.front.get(services).explain("shop").nodes[0].standing, "candidate");
    }
    it.conditions.delete("a");
    assertBetween(await it.shareOf("a"), 0.1, 1 / 3 + margin, "a server that has recovered");
    it.conditions.set("a", "overloaded");
    assertBetween(await it.shareOf("a"), 0, 0.39, "an overloaded server");

    it.conditions.set("b", "bug");
    assertBetween(await it.shareOf("b"), 0, 0.04, "a broken server");
    await it.leave("b");
    await it.leave("a");
    for (const id of ["d", "e"]) await it.join(id);
    it.conditions.set("c", "bug");
    assertBetween(await it.shareOf("c"), 0, 0.04, "a broken server, after one was replaced");

    await it.leave("c");
    it.conditions.set("d", "slow");
    const slow = await it.shareOf("d");
    if (avoidsSlow) assertBetween(slow, 0, 0.15, "a slow server");
    else assertBetween(slow, 0.49, 0.51, "a slow server");
  });
}

/** Asserts that only the keys of `from` have moved, or only keys that went to `to`. */
function assertMovedOnly(before: string[], after: string[], only: { from?: string; to?: string }) {
  const isAllowed = (key: number) => before[key] === only.from || after[key] === only.to;
  assert.deepEqual(after.filter((server, key) => server !== before[key] && !isAllowed(key)), []);
}

for (const balancer of ["consistent_hash", "sticky"]) {
  const plugins = { services: { balancer, slowStart: "1m" } };
  test(`${balancer} keeps each key on one server`, plugins, async (it) => {
    await it.join("a");
    const alone = await it.places();
    for (const id of ["b", "c"]) await it.join(id);
    const joined = await it.places();
    if (balancer === "sticky") assert.deepEqual(joined, alone);
    else assert.equal(new Set(joined).size, 3);

    await it.leave("a");
    const left = await it.places();
    assertMovedOnly(joined, left, { from: "a" });
    await it.join("d");
    const placed = await it.places();
    assertMovedOnly(left, placed, balancer === "sticky" ? {} : { to: "d" });

    const canary = { name: "canary", to: [{ nodeMetadata: { track: "canary" }, percent: 20 }] };
    for (const rules of [[canary], []]) {
      it.front.get(services).setRoute("shop", { rules });
      assert.deepEqual(await it.places(), placed, "a rule that selects nothing");
    }

    it.conditions.set("b", "slow");
    assert.notDeepEqual(await it.places({ hedge: 50 }), placed, "some hedges win");
    assert.deepEqual(await it.places(), placed, "a slow server keeps its keys");
    it.conditions.set("b", "overloaded");
    const { where } = it.front.client(shop);
    assert.notEqual(await where(undefined, { affinity: `cart ${placed.indexOf("b")}` }), "b");
    it.conditions.clear();
    assert.deepEqual(await it.places(), placed, "a retry moves no key");

    await it.sim.run(60_000);
    assert.deepEqual(await it.places(), placed, "slow start moves no key");
  });
}

for (const balancer of ["adaptive", "round_robin"]) {
  const plugins = { services: { balancer, slowStart: "20s" } };
  test(`slow start raises a new server's share under ${balancer}`, plugins, async (it) => {
    await it.join("a");
    await it.shareOf("a");
    await it.sim.run(20_000);
    await it.join("b");
    assertBetween(await it.shareOf("b"), 0.02, 0.16, "a cold server");
    assertBetween(await it.shareOf("b", { affinity: "cart" }), 0.4, 0.6, "with a key, it");
    await it.sim.run(20_000);
    assertBetween(await it.shareOf("b"), 0.4, 0.6, "a warm server");
  });
}

test("rules for a method that no service has are reported once", {
  operation: { methods: { where: "adaptive", "shop/where": "adaptive", "shop/were": "adaptive" } },
}, async (it) => {
  const rules = [{ name: "typo", match: { method: ["where", "wehre"] }, to: [{ version: 1 }] }];
  it.front.get(services).setRoute("shop", { rules });
  for (const id of ["a", "b"]) await it.join(id);
  await it.sim.run(30_000);
  const warnings = it.sim.logs.filter(({ message }) => message.includes("a method that no"));
  assert.deepEqual(warnings.map(({ fields }) => fields?.method), ["wehre", "shop/were"]);
});
