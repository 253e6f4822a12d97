// examples/tickets, unchanged, through a deploy, a rollback and crashes.
import assert from "node:assert/strict";
import * as v1 from "../../../examples/tickets/v1.ts";
import * as v2 from "../../../examples/tickets/v2.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import {
  Customers,
  deployAndRollBack,
  type Deployment,
  ids,
  type Version,
} from "../../harness/ticket_load.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once } from "./fixture.ts";

const programs = { 1: v1, 2: v2 } as const;

/** Records the example's payments and mails by their keys, until disposal. */
function recordProviders() {
  const original = { ...v1.providers };
  const [charges, mails] = [new Map<string, number>(), new Set<string>()];
  v1.providers.charge = (cents, key) => void charges.set(key, cents);
  v1.providers.mail = (_, key) => void mails.add(key);
  return { charges, mails, [Symbol.dispose]: () => void Object.assign(v1.providers, original) };
}

/** Starts three nodes (version 1 by default), and a client node that tries each call once. */
async function start(
  sim: Simulation,
  versions = new Map<string, Version>(),
): Promise<Deployment & { nodes: SimNode<Node>[] }> {
  const seeds = { static: { seeds: ids.map((it) => `${it}:7000`) } };
  const bare = simulatedNode({ plugins: { ...seeds, raft: true } });
  const nodes = await Promise.all(ids.map((id) =>
    sim.node(id, async (host, context) => {
      const node = await bare(host, context);
      await programs[versions.get(id) ?? 1].default(node);
      return node;
    })
  ));
  const { value: web } = await sim.node(
    "web",
    simulatedNode({ node: { type: "hyphae" }, plugins: seeds }),
  );
  const shop: Deployment = {
    call: (version, method, input) =>
      Reflect.get(web.client(programs[version].shop), method)(input, { attempts: 1 }),
    orders: (customer) => web.client(v1.shop).orders({ customer }),
    map: (show) => nodes[0].value.session(v1.show, show).map(),
    async replace(id, version) {
      await sim.stop(id);
      await sim.run(sim.random.below(3000));
      versions.set(id, version);
      await nodes[ids.indexOf(id)].start();
    },
    async until(what, condition) {
      for (const end = sim.now + 90_000; !await condition(); await sim.run(100)) {
        assert.ok(sim.now < end, `timed out waiting for ${what}`);
      }
    },
  };
  const raft = nodes[0].value.get(coordination);
  await shop.until("three voters", async () => (await raft.status()).voters.length === 3);
  return { ...shop, nodes };
}

extendedScenario(
  "the ticket shop is deployed and rolled back with no failed call",
  once,
  async (sim) => {
    using _providers = recordProviders();
    const shop = await start(sim);
    using customers = new Customers(shop, 300);
    await deployAndRollBack(shop, customers);
    await assertHeals(sim, shop.nodes);
  },
);

scenario("both versions keep an email unique and a list of orders live", once, async (sim) => {
  using _providers = recordProviders();
  const shop = await start(sim, new Map([["a", 2]]));
  const [newer, older] = [shop.nodes[0].value, shop.nodes[1].value];
  const setEmail = (version: Version, customer: string, email: string) =>
    shop.call(version, "setEmail", { customer, email });

  const rivals = ["ada", "bob"];
  const outcomes = await Promise.allSettled([
    setEmail(1, rivals[0], "a@example.com"),
    setEmail(2, rivals[1], "A@example.com"),
  ]);
  const errors = outcomes.map((it) => it.status === "rejected" ? it.reason.errorName : "none");
  assert.deepEqual(errors.toSorted(), ["emailTaken", "none"]);
  await setEmail(1, rivals[errors.indexOf("none")], "b@example.com");
  await setEmail(2, rivals[errors.indexOf("emailTaken")], "a@example.com");

  const buy = (version: Version, customer: string, seat: string) =>
    shop.call(version, "checkout", {
      show: "hamlet",
      customer,
      seats: [seat],
      order: crypto.randomUUID(),
    });
  const lists = [newer, older].map((node) =>
    node.client(v1.shop).orders({ customer: "ada" }, { node: node.id })[Symbol.asyncIterator]()
  );
  async function assertNextLists(expected: string[]): Promise<void> {
    for (const list of lists) {
      const { done, value } = await list.next();
      assert.ok(!done);
      assert.deepEqual(value.flatMap((it) => it.seats), expected);
    }
  }
  await assertNextLists([]);
  await buy(1, "ada", "A1");
  await assertNextLists(["A1"]);
  await shop.replace("c", 2);
  await buy(1, "bob", "A2");
  await buy(2, "ada", "A3");
  await assertNextLists(["A3", "A1"]);
  for (const list of lists) await list.return?.();
  await assertHeals(sim, shop.nodes);
});

extendedScenario(
  "checkouts that are repeated after crashes sell each seat once",
  once,
  async (sim) => {
    using providers = recordProviders();
    const shop = await start(sim, new Map([["a", 2], ["b", 2]]));
    using customers = new Customers(shop, 300, true);
    customers.version = 2;
    // A checkout takes a few ms, so a crash at a random time would hardly ever interrupt one.
    for (const moment of ["before its commit", "after its commit"]) {
      await customers.progress();
      let victim: SimNode<Node> | undefined;
      for (const node of shop.nodes) {
        node.value.use(async (call, next) => {
          if (call.side !== "server" || call.method !== "checkout") return await next();
          const result = next();
          await (moment === "before its commit" ? Promise.race([sim.run(3), result]) : result);
          if (victim !== undefined) return await result;
          victim = node;
          result.catch(() => {});
          await new Promise(() => {}); // The crash comes before the answer.
        });
      }
      await sim.until(() => victim !== undefined);
      victim!.crash({ connections: "reset" });
      await sim.run(sim.random.below(4000));
      await victim!.start();
    }
    const orders = await customers.checkSales();
    const refunded = shop.call(1, "checkout", { ...orders[0], order: crypto.randomUUID() });
    await assert.rejects(refunded, { errorName: "soldOut" });
    const paid = providers.charges.values().reduce((a, b) => a + b);
    assert.equal(paid, orders.flatMap((it) => it.seats).length * v1.seatCents);
    await shop.until("a receipt for each order", () => providers.mails.size === orders.length);
    assert.ok(customers.repeated.filter((it) => it.startsWith("checkout")).length >= 2);
    await customers.checkGuests();
    await assertHeals(sim, shop.nodes);
  },
);
