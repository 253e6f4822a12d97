// Dropping a session type: when it is refused, and what nodes do that have missed it.
import assert from "node:assert/strict";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog, shardsTable } from "../../../core/contracts/replication_log.ts";
import { databases, store } from "../../../core/contracts/store.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { dropRoutes } from "../../../plugins/data/shards/admin/drop.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { once, patient } from "./fixture.ts";

const few = { ...once, seeds: 3 };
const keys = [..."abcdefgh"];
const methods = { add: { input: z.int(), output: z.int() } };
const cart = (shards: number, name = "Cart") =>
  defineSession(name, { version: 1, shards, state: z.int(), methods });
const handlers = { create: () => 0, add: (amount, context) => context.state += amount };

/** One voter, "v", and worker nodes that host the type. */
class World {
  readonly nodes: Record<string, SimNode<Node>> = {};
  readonly #hosted = new Map<string, AsyncDisposable>();

  constructor(readonly sim: Simulation) {}

  /** Starts with the value 100 under each key. */
  static async start(sim: Simulation, names: string, shards = 4): Promise<World> {
    const world = new World(sim);
    for (const name of `v${names}`) {
      const plugins = {
        static: { seeds: name === "v" ? [] : ["v:7000"] },
        file: {},
        raft: { bootstrap: name === "v" },
      };
      const node = { type: name === "v" ? "sclerotia" : "rhizomorph" };
      world.nodes[name] = await sim.node(name, simulatedNode({ node, plugins }));
    }
    world.host(names, shards);
    await world.add(100, 100);
    await sim.run(5000);
    return world;
  }

  get operator(): Node {
    return this.nodes.v.value;
  }

  host(names: string, shards: number): void {
    for (const it of names) this.#hosted.set(it, this.nodes[it].value.host(cart(shards), handlers));
  }

  async unhost(names: string): Promise<void> {
    await Promise.all([...names].map((it) => this.#hosted.get(it)![Symbol.asyncDispose]()));
  }

  async add(amount: number, expected: number): Promise<void> {
    const calls = keys.map((it) => this.operator.session(cart(1), it).add(amount, patient));
    assert.deepEqual(await Promise.all(calls), keys.map(() => expected));
  }

  drop(from = "v"): Promise<void> {
    return this.nodes[from].value.get(replicationLog).drop("Cart");
  }

  async records(): Promise<string[]> {
    const { entries } = await this.operator.get(coordination).read(shardsTable, {
      prefix: "Cart/",
    });
    return entries.map((it) => it.key);
  }

  /** Counts a node's journal files and rows of the first generation. */
  async remains(name: string): Promise<number> {
    const node = this.nodes[name].value;
    const files = (await node.get(store).list()).filter((it) => /^shards-cart-[^g]*$/.test(it));
    const { database } = node.get(databases).open("sessions.db");
    return files.length +
      ["rows", "shards", "checksums", "trees", "sstables", "blocks"].flatMap((it) =>
        database.prepare(`SELECT 1 FROM ${it} WHERE type = 'Cart'`).all()
      ).length;
  }

  /** Backs the coordination store up, and returns a function that restores it. */
  async backUpRecords(): Promise<() => Promise<void>> {
    const path = "/api/v1/coordination/state";
    const request = async (init: RequestInit) => {
      let routes: AdminRoutes;
      await using _found = this.operator.with(adminRoutes, (it) => {
        if (it.path === path) routes = it;
      });
      return await routes.fetch(new Request(`http://node${path}`, init));
    };
    const body = await (await request({})).bytes();
    return async () => assert((await request({ method: "POST", body })).ok);
  }

  heals(copies: number): Promise<void> {
    return assertHeals(this.sim, Object.values(this.nodes), { copies });
  }
}

scenario("a refused drop deletes nothing", once, async (sim) => {
  const world = await World.start(sim, "x");
  await assert.rejects(world.drop(), { code: "conflict", message: /still hosted by "x"/ });
  await world.add(1, 101);
  await world.unhost("x");
  await assert.rejects(world.drop("x"), { code: "permission_denied" });
  await assert.rejects(world.operator.get(replicationLog).drop("Carts"), {
    code: "not_found",
    message: /"Cart"/,
  });
  await sim.run(30_000);
  world.host("x", 4);
  await world.add(1, 102);
});

scenario("a drop reaches a node that was down, and lets backups work", few, async (sim) => {
  const world = await World.start(sim, "xyz");
  await world.unhost("xy");
  await sim.stop("z");
  assert(await world.remains("x") > keys.length);
  const backUp = () => Array.fromAsync(world.operator.get(backups).take());
  await assert.rejects(backUp());
  await world.drop();
  assert.deepEqual(await world.records(), ["Cart/drop"]);
  await assert.rejects(world.drop(), { code: "not_found" });
  await backUp();
  await sim.restart("z");
  await sim.run(5000 + 600 * sim.random.float());
  await sim.restart("z");
  await sim.run(20_000);
  for (const name of "xyz") assert.equal(await world.remains(name), 0);
  assert.doesNotMatch(`${world.operator.health().reasons}`, /Cart/);
});

scenario("a drop spares a type whose name differs only in case", once, async (sim) => {
  const world = await World.start(sim, "x");
  const other = cart(2, "cart");
  world.nodes.x.value.host(other, handlers);
  await world.operator.session(other, "k").add(7, patient);
  await sim.stop("x");
  await sim.restart("x");
  await world.drop();
  await sim.run(20_000);
  world.nodes.x.value.host(other, handlers);
  assert.equal(await world.operator.session(other, "k").add(0, patient), 7);
});

for (const shards of [2, 4, 7]) {
  scenario(`a host that missed the drop starts empty with ${shards} shards`, few, async (sim) => {
    const world = await World.start(sim, "xyz");
    sim.crash("z");
    await world.unhost("xy");
    await world.drop();
    await sim.restart("z");
    world.host("z", shards);
    await world.add(1, 1);
    world.host("xy", shards);
    await world.heals(3);
    for (const name of "xyz") await sim.restart(name);
    await sim.run(20_000); // The new copies are unused now too, and must stay.
    for (const name of "xyz") assert.equal(await world.remains(name), 0);
    world.host("xyz", shards);
    await world.add(1, 2);
    await world.heals(3);
  });
}

scenario("hosts that were cut off cannot bring their copies back", few, async (sim) => {
  const world = await World.start(sim, "xyz");
  await world.unhost("x");
  sim.partition(["v"], ["y", "z"]);
  await world.drop();
  world.host("x", 4);
  await sim.run(20_000);
  await world.add(1, 1);
  sim.heal();
  await world.heals(3);
  await world.unhost("x");
  await world.add(1, 2);
});

extendedScenario(
  "a host that starts during a drop keeps what it acknowledges",
  once,
  async (sim) => {
    const world = await World.start(sim, "x");
    const outcomes = new Set<boolean>();
    for (let ms = 2900, value = 100; ms < 3100; ms += 5) {
      await world.unhost("x");
      const dropping = world.drop().then(() => true, () => false);
      await sim.run(ms);
      world.host("x", 4);
      const added = await world.operator.session(cart(4), "a").add(1, patient);
      outcomes.add(await dropping);
      assert.equal(added, value = await dropping ? 1 : value + 1);
      await sim.run(6000);
      assert.equal(await world.operator.session(cart(4), "a").add(0, patient), value);
    }
    assert.equal(outcomes.size, 2);
  },
);

for (const finisher of ["drop", "host"]) {
  scenario(`the next ${finisher} finishes an interrupted drop`, once, async (sim) => {
    const world = await World.start(sim, "x", 300);
    await world.unhost("x");
    const routes = world.operator.get(replicationLog).routes("Cart");
    world.drop().catch(() => {});
    await sim.until(() => routes.shards === undefined);
    await sim.restart("v");
    assert((await world.records()).length > 1);
    if (finisher === "drop") await world.drop();
    world.host("x", 2);
    await world.add(1, 1);
    await sim.run(1000);
    const keys = ["0", "1", "@x", "drop", "schemas"].map((it) => `Cart/${it}`);
    assert.deepEqual((await world.records()).sort(), keys);
  });
}

for (const restarts of ["", "xyz"]) {
  const hosts = restarts ? "restarted" : "running";
  scenario(
    `${hosts} hosts keep new data when records from before the drop are restored`,
    few,
    async (sim) => {
      const world = await World.start(sim, "xyz");
      const restore = await world.backUpRecords();
      await world.unhost("xyz");
      await world.drop();
      world.host("xyz", 2);
      await world.add(1, 1);
      await world.heals(3);
      for (const name of restarts) await sim.restart(name);
      await restore();
      world.host(restarts, 2);
      await sim.run(20_000);
      await world.add(1, 2);
      await world.heals(3);
    },
  );
}

scenario("the route writes a drop to the audit log, with its token", once, async (sim) => {
  const world = await World.start(sim, "x");
  const lines: unknown[] = [];
  const routes = dropRoutes({
    log: world.operator.get(replicationLog),
    services: { list: () => [] },
    identity: { self: { id: "v", type: "sclerotia" } },
    audits: [{ note: ({ what, reason, token }) => lines.push([what, reason, token]) }],
  });
  const request = new Request("http://node/api/v1/sessions/Cart", { method: "DELETE" });
  await world.unhost("x");
  assert.equal((await routes.fetch(request, { name: "ada" })).status, 204);
  assert.deepEqual(lines, [["sessions/Cart", "dropped a session type", "ada"]]);
});
