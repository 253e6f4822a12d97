// Routing rules on simulated nodes.
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { type RoutingRule, services } from "../../../core/contracts/services.ts";
import { spores } from "../../../core/contracts/spores.ts";
import { defineService } from "../../../mod.ts";
import { simulate, type Simulation } from "../../../simulation.ts";
import { answering, RoutingWorld, shop } from "./routing_fixture.ts";

const pin: RoutingRule = {
  name: "acme",
  match: { metadata: { tenant: "acme" } },
  to: [{ tags: { tenant: "acme" } }],
};
const canary = (percent: number): RoutingRule => ({
  name: "canary",
  to: [{ nodeMetadata: { track: "canary" }, percent }],
  sticky: { metadata: "user" },
});
const acme = { metadata: { tenant: "acme" } };
const pinned = ["acme-1", "acme-2"];
const stable = ["stable-1", "stable-2"];

/** Runs a test with a caller, two stable servers, two of a tenant, and a canary of version 2. */
function test(
  name: string,
  rules: readonly RoutingRule[],
  body: (world: RoutingWorld, sim: Simulation) => Promise<void>,
): void {
  Deno.test(name, async () => {
    await simulate({ seed: 1 }, async (sim) => {
      const world = new RoutingWorld(sim);
      await world.add("caller", { services: { routes: { shop: { rules } } } });
      const worker = { type: "rhizomorph", serves: 1 } as const;
      for (const id of stable) await world.add(id, worker);
      for (const id of pinned) await world.add(id, { ...worker, metadata: { tenant: "acme" } });
      await world.add("canary", { ...worker, serves: 2, metadata: { track: "canary" } });
      await sim.run(2000);
      await body(world, sim);
    });
  });
}

/** Those of 300 users whose calls from a node reach the canary. */
async function canaryUsers(world: RoutingWorld, caller: string): Promise<number[]> {
  const client = world.client(caller);
  const answers = await Promise.all(
    Array.from({ length: 300 }, (_, at) => client.who({}, { metadata: { user: `u${at}` } })),
  );
  return answers.flatMap((it, at) => it === "canary" ? at : []);
}

test(
  "every kind of call follows a pin, and others keep off its nodes",
  [pin, canary(0)],
  async (world) => {
    const client = world.client("caller");
    for (const [options, expected] of [[acme, pinned], [{}, stable]] as const) {
      const calls = [
        () => client.buy({}, options),
        () => client.send({}, ["item"], options),
        async () => (await Array.fromAsync(client.follow({}, options)))[0],
        () => world.node("caller").get(services).call("shop", "who", {}, options),
      ];
      for (const call of calls) {
        for (const id of await answering(10, call)) {
          assert.ok(
            expected.includes(id as string),
            `${id}`,
          );
        }
      }
    }
    assert.deepEqual(world.counts("caller"), { "acme tags.tenant=acme": 40, " default": 40 });
    assert.equal(await client.who({}, { ...acme, node: "canary" }), "canary");
  },
);

test("retries and hedges stay on their side of a rule", [pin, canary(0)], async (world) => {
  const client = world.client("caller");
  const calls = (ids: string[]) => ids.reduce((sum, id) => sum + world.behaviour[id].calls, 0);
  world.behaviour["acme-1"].waitMs = 300;
  const hedged = await answering(5, () => client.who({}, { ...acme, hedge: 10 }));
  assert.deepEqual(hedged, ["acme-2"]);
  for (const id of pinned) world.behaviour[id].fails = "overloaded";
  await assert.rejects(client.who({}, { ...acme, attempts: 5 }), { code: "overloaded" });
  assert.equal(calls([...stable, "canary"]), 0);

  const before = calls(pinned);
  for (const id of stable) world.behaviour[id].fails = "overloaded";
  await assert.rejects(client.who({}, { attempts: 4 }), { code: "overloaded" });
  assert.equal(calls([...pinned, "canary"]), before);
});

test(
  "a pinned call fails when its nodes are gone, and waits for their restart",
  [pin],
  async (world, sim) => {
    const client = world.client("caller");
    for (const id of pinned) await sim.stop(id);
    await assert.rejects(client.who({}, acme), {
      code: "unavailable",
      message: /routing rule "acme" sends this call to tags.tenant=acme, and no such server/,
    });
    const waiting = client.who({}, acme);
    await sim.restart("acme-1");
    assert.equal(await waiting, "acme-1");

    for (const id of [...stable, "canary"]) await sim.stop(id);
    await assert.rejects(client.who(), { message: /routing rules reserve every server of shop/ });
  },
);

test("a waiting call takes the route of changed rules", [pin], async (world, sim) => {
  for (const id of pinned) await sim.stop(id);
  const waiting = world.client("caller").who({}, acme);
  await sim.run(1000);
  await world.setRules("caller", [{ ...pin, to: [{ version: 2 }] }]);
  assert.equal(await waiting, "canary");
});

test(
  "a canary's users fall back while it is down, and return",
  [pin, canary(20)],
  async (world, sim) => {
    const users = await canaryUsers(world, "caller");
    assert.ok(users.length > 40 && users.length < 80, `${users.length}`);
    sim.crash("canary");
    assert.deepEqual(await canaryUsers(world, "caller"), []);
    await sim.run(10_000);
    assert.deepEqual(await canaryUsers(world, "caller"), []);
    const { rules } = world.node("caller").get(services)
      .explain("shop", { metadata: { user: `u${users[0]}` } });
    assert.deepEqual([rules?.destination, rules?.skipped], ["default", [
      "nodeMetadata.track=canary",
    ]]);
    await sim.restart("canary");
    await sim.run(2000);
    assert.deepEqual(await canaryUsers(world, "caller"), users);
  },
);

test(
  "the canary takes all calls once no stable server is left",
  [pin, canary(5)],
  async (world, sim) => {
    for (const id of stable) sim.crash(id);
    assert.equal((await canaryUsers(world, "caller")).length, 300);
  },
);

test(
  "a canary of a newer version gets its share of calls that prefer it",
  [pin, canary(0)],
  async (world) => {
    const caller = world.node("caller");
    const call = (options: object) => () => caller.get(services).call("shop", "who", {}, options);
    assert.deepEqual(await answering(40, call({ preferredVersion: 2 })), stable);
    assert.deepEqual(await answering(5, call({ version: 2 })), ["canary"]);
    assert.equal(await caller.get(services).call("shop", "added", {}), "canary");
    await assert.rejects(call({ ...acme, version: 2 })(), { code: "unavailable" });
  },
);

test("balancers keep their state for each group", [pin, canary(0)], async (world) => {
  const client = world.node("caller").client(shop, { balance: "round_robin" });
  const answers = [];
  for (let at = 0; at < 4; at++) answers.push(await client.who({}, acme), await client.who());
  assert.deepEqual(answers.sort(), [...pinned, ...pinned, ...stable, ...stable].sort());
});

test(
  "a cluster without a record of keys takes one only for a named node",
  [pin, canary(50)],
  async (world) => {
    const client = world.client("caller");
    const refusal = { code: "plugin_missing", mayHaveRun: false, remedy: /name a `node`/ };
    await assert.rejects(client.buy({}, { idempotencyKey: "k" }), refusal);
    assert.equal(await client.buy({}, { idempotencyKey: "k", node: "canary" }), "canary");
  },
);

test("a nested call inherits the metadata that pins it", [pin], async (world) => {
  const front = defineService("front", { version: 1, methods: { who: shop.methods.who } });
  const caller = world.node("caller");
  caller.serve(front, { who: () => world.client("caller").who() });
  assert.deepEqual(await answering(30, () => caller.client(front).who({}, acme)), pinned);
});

test("a program's rules test the input, and outlast a change of balancer", [pin], async (world) => {
  const layer = world.node("caller").get(services);
  const client = world.client("caller");
  const when = (input: { total: number }) => input.total > 100;
  layer.setRoute("shop", { rules: [{ name: "large", match: { when }, to: [{ version: 2 }] }] });
  layer.setRoute("shop", { balancer: "round_robin" });
  assert.equal(await client.who({ total: 101 }), "canary");
  assert.deepEqual(await answering(4, () => client.who({ total: 1 })), stable);
  await assert.rejects(client.who(), { code: "internal", message: /rule's function failed/ });
  assert.match(layer.explain("shop").nodes[0].why!, /rule's function failed/);
  assert.equal(world.node("caller").route("shop", { input: { total: 101 } }), "canary");
  layer.setRoute("shop", { rules: [] });
  assert.deepEqual(await answering(6, () => client.who()), ["canary", ...stable]);

  const refused = (service: string | undefined, rules: RoutingRule[], message: RegExp) =>
    assert.throws(() => layer.setRoute(service, { rules }), { code: "invalid_argument", message });
  refused(
    "shop",
    [{ name: "a", to: [{ version: 1 }, { version: 2 }] }],
    /rules.0.to: .*at most 100/,
  );
  refused("shop", [{ name: "a", to: [{ tags: {} }] }], /rules.0.to.0: must select nodes/);
  refused("shop", [pin, pin], /a name of its own/);
  refused("mycnet.coordination", [pin], /service of the runtime/);
  refused(undefined, [pin], /belong to one service/);
});

test(
  "all nodes agree on the cluster's canary, and a larger one keeps its users",
  [],
  async (world, sim) => {
    await world.setRules("caller", [pin, canary(5)]);
    await sim.run(500);
    const users = await canaryUsers(world, "caller");
    assert.ok(users.length > 0);
    assert.deepEqual(await canaryUsers(world, "stable-1"), users);

    // These call before they have heard of any other node.
    await world.add("late", { type: "rhizomorph" });
    assert.deepEqual(await canaryUsers(world, "late"), users);
    await sim.run(3000);
    for (const id of ["caller", "late", "canary", ...stable, ...pinned]) sim.crash(id);
    for (const id of ["caller", "canary", ...stable]) await sim.restart(id);
    await sim.run(3000);
    assert.deepEqual(await canaryUsers(world, "caller"), users);

    await world.setRules("caller", [pin, canary(10)]);
    const more = await canaryUsers(world, "caller");
    assert.ok(more.length > users.length && users.every((it) => more.includes(it)));
    await world.setRules("caller", []);
    await sim.run(500);
    assert.equal(world.node("stable-2").get(services).explain("shop").rules, undefined);
  },
);

test("a worker node cannot set or replace the cluster's rules", [], async (world, sim) => {
  await world.setRules("caller", [pin]);
  await sim.run(500);
  await assert.rejects(world.setRules("canary", []), { code: "permission_denied" });
  const body = encode({ format: 1, rules: [] });
  world.node("canary").get(spores).publish({ kind: "store", subject: "mycnet.routing/shop", body });
  await sim.run(500);
  await world.add("late", { type: "rhizomorph" });
  for (const id of ["stable-1", "late"]) {
    const found = await answering(10, () => world.client(id).who({}, acme));
    assert.ok(found.every((it) => pinned.includes(it as string)), `${found}`);
  }
});

test(
  "a full node that never had the rules does not clear them when they are forged",
  [],
  async (world, sim) => {
    await world.setRules("caller", [pin]);
    await sim.run(3000);
    await sim.stop("caller");
    await world.node("canary").cluster.join([...stable, ...pinned].map((id) => `${id}:7000`));
    const body = encode({ format: 1, rules: [] });
    world.node("canary").get(spores).publish({
      kind: "store",
      subject: "mycnet.routing/shop",
      body,
    });
    await (await world.add("late")).cluster.join(["canary:7000"]);
    await sim.run(2000);
    assert.match(await world.client("stable-1").who({}, acme), /^acme-/);
    await assert.rejects(world.client("late").who({}, acme), { message: /has not received/ });
    await sim.restart("caller");
    await sim.run(15_000);
    await world.setRules("caller", [pin]);
    assert.match(await world.client("late").who({}, acme), /^acme-/);
  },
);

test("a node makes no calls until it can read the cluster's rules", [], async (world, sim) => {
  await world.setRules("caller", [pin]);
  await sim.run(500);
  const body = encode({ format: 2 });
  world.node("caller").get(spores).publish({ kind: "store", subject: "mycnet.routing/shop", body });
  await sim.run(500);
  await world.add("late", { type: "rhizomorph" });
  await assert.rejects(world.client("late").who({}, acme), {
    message: /has not received the cluster's routing rules for shop/,
  });
  assert.match(await world.client("stable-1").who({}, acme), /^acme-/);
});

test(
  "calls fall back from more failing canaries than breakers may exclude",
  [{ name: "canary", to: [{ version: 1, percent: 50 }] }],
  async (world, sim) => {
    for (const id of [...stable, ...pinned]) world.behaviour[id].fails = "unavailable";
    let failed = 0;
    for (let at = 0; at < 300; at++) {
      if (at === 100) failed = 0;
      await world.client("caller").buy().catch(() => failed++);
      await sim.run(20);
    }
    assert.ok(failed < 20, `${failed} of 200 calls failed`);
  },
);
