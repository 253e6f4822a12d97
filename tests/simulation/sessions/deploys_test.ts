// Two versions of an application at once: a rolling deploy and its rollback.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { services } from "../../../core/contracts/services.ts";
import { defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { type Program, ProgramCluster } from "./program.ts";

const line = z.object({ count: z.int(), at: z.date() });
const common = { shards: 6, events: z.object({ total: z.int() }) };
const v1 = defineSession("cart", {
  ...common,
  version: 1,
  state: z.object({ total: z.int() }),
  methods: {
    add: { input: line, output: z.int() },
    get: { input: z.void(), output: z.object({ total: z.int() }) },
  },
});
const first: Program = (node) =>
  node.host(v1, {
    create: () => ({ total: 0 }),
    add({ count }, { state, publish }) {
      publish({ total: state.total += count });
      return state.total;
    },
    get: (_, { state }) => state,
  });

// It adds a method, an optional input, a state field, an event's field and a timer's method.
const state = z.object({
  total: z.int(),
  notes: z.array(z.string()).optional(),
  reminders: z.int().optional(),
});
const v2 = defineSession("cart", {
  ...common,
  version: 2,
  state,
  events: common.events.extend({ note: z.string().optional() }),
  methods: {
    ...v1.methods,
    add: { input: line.extend({ note: z.string().optional() }), output: z.int() },
    get: { input: z.void(), output: state },
    remindIn: { input: z.int(), output: z.void() },
    remind: { input: z.void(), output: z.void() },
  },
});
const second: Program = (node) =>
  node.host(v2, {
    create: () => ({ total: 0 }),
    add({ count, note }, { state, publish }) {
      if (note !== undefined) (state.notes ??= []).push(note);
      publish({ total: state.total += count, note });
      return state.total;
    },
    get: (_, { state }) => state,
    remindIn: (after, { setTimer }) => setTimer(`${Math.random()}`, { method: "remind", after }),
    remind: (_, { state }) => void (state.reminders = (state.reminders ?? 0) + 1),
  });
const one = () => ({ count: 1, at: new Date() });

/** Calls from every running node until stopped. Any failed call fails the run. */
function load(cluster: ProgramCluster, call: (name: string, key: string) => Promise<unknown>) {
  const { sim } = cluster;
  const pending = new Map<Promise<unknown>, string>();
  const paused = new Set<string>();
  let isOver = false;
  const running = (async () => {
    for (; !isOver; await sim.run(100)) {
      const name = sim.random.pick([...cluster.nodes.keys()]);
      if (paused.has(name)) continue;
      const done = call(name, `k${Math.floor(sim.random.float() * 12)}`)
        .catch((error) => sim.fail(`a call from ${name} failed: ${error}`))
        .finally(() => pending.delete(done));
      pending.set(done, name);
    }
  })();
  return {
    /** A node finishes its own calls before it stops, as a web server does. */
    async deploy(name: string, program: Program) {
      paused.add(name);
      await sim.until(() => !pending.values().some((it) => it === name));
      await cluster.deploy(name, program);
      paused.delete(name);
      await sim.run(2000);
    },
    async stop() {
      isOver = true;
      await running;
      await Promise.all(pending.keys());
    },
  };
}

extendedScenario(
  "a deploy and its rollback fail no call and lose no data",
  { ...once, seeds: 3 },
  async (
    sim,
  ) => {
    const cluster = await ProgramCluster.start(sim, "abcd", first);
    const { value: watcher } = cluster.nodes.get("d")!;
    const carts = new Map<string, { total: number; notes: number; reminders: number }>();
    const calls = load(cluster, async (name, key) => {
      const cart = carts.getOrInsert(key, { total: 0, notes: 0, reminders: 0 });
      const node = cluster.node(name);
      const session = node.session(v2, key);
      const kind = cluster.programs.get(name) === first ? -1 : sim.random.float();
      if (kind < 0) await node.session(v1, key).add(one());
      else if (kind < 0.6) await session.add(one());
      else if (kind < 0.8) await session.add({ ...one(), note: "gift" }).then(() => cart.notes++);
      else return await session.remindIn(2000).then(() => cart.reminders++);
      cart.total++;
    });
    const totals: number[] = [];
    const watching = (async () => {
      for await (const { value } of watcher.session(v1, "k0").subscribe({ after: 0 })) {
        totals.push(value.total);
      }
    })().catch(() => {});
    for (const name of "abc") await calls.deploy(name, second);
    assert.ok(totals.length > 5);
    assert.deepEqual(totals, totals.map((_, at) => at + 1));
    await calls.deploy("d", second);
    await watching;
    for (const name of "dcba") await calls.deploy(name, first);
    await calls.stop();

    await Promise.all([..."abcd"].map((name) => sim.stop(name)));
    await Promise.all([..."abcd"].map((name) => cluster.start(name, second)));
    await sim.run(45_000);
    for (const [key, expected] of carts) {
      const { total, notes = [], reminders = 0 } = await cluster.node("a").session(v2, key).get();
      assert.deepEqual({ total, notes: notes.length, reminders }, expected, key);
    }
    assert.ok(carts.values().some((it) => it.notes > 0 && it.reminders > 0));
  },
);

extendedScenario(
  "a canary gets only the shards whose calls need it, and gives them back",
  once,
  async (
    sim,
  ) => {
    const cluster = await ProgramCluster.start(sim, "abcde", first);
    const usual = cluster.owners("cart");
    await cluster.deploy("a", second);
    const canary = cluster.node("a");
    for (let at = 0; at < 30; at++) {
      await canary.session(v2, `k${at}`).add(one());
      await canary.session(v2, `k${at}`).get();
    }
    assert.deepEqual(cluster.owners("cart"), usual);

    const { shards } = (await canary.get(replicationLog).status())[0];
    const far = shards.find((it) => !it.copies.some(({ node }) => node === "a"))!.shard;
    const keys = Array.from({ length: 30 }, (_, at) => `k${at}`);
    const key = keys.find((it) => cluster.routes("cart").shardOf(it) === far)!;
    await canary.session(v2, key).add({ ...one(), note: "gift" });
    await sim.run(60_000);
    assert.deepEqual(cluster.owners("cart"), usual.with(far, "a"));
    for (const { value } of cluster.nodes.values()) assert.equal(value.health().status, "healthy");

    // A call by name, as the gateway makes it, is routed in the same way.
    const other = cluster.keyOn("cart", usual.find((it, at) => it !== "a" && at !== far)!, "named");
    const named = (input: object) =>
      canary.get(services).call("cart", "add", input, { key: other });
    await named(one());
    assert.notEqual(cluster.ownerOf("cart", other), "a");
    await named({ ...one(), note: "card" });
    assert.deepEqual((await canary.session(v2, other).get()).notes, ["card"]);

    for (const name of "bcde") await cluster.deploy(name, second);
    await sim.run(5000);
    assert.deepEqual(cluster.owners("cart"), usual);
  },
);

scenario("a call that no running host can answer fails and names the versions", once, async (
  sim,
) => {
  const cluster = await ProgramCluster.start(sim, "ab", first, "a");
  const session = cluster.node("b").session(v2, "k");
  const message = /a hosts version 1, but the caller needs version 2/;
  await assert.rejects(session.remindIn(1), { code: "unavailable", message, mayHaveRun: false });
  await assert.rejects(session.add({ ...one(), note: "gift" }), { message });
  assert.equal(await session.add(one()), 1);
});

const cents = defineSession("cart", {
  ...common,
  version: 1,
  stateVersion: 2,
  state: z.object({ cents: z.int() }),
  methods: { add: v1.methods.add, get: v1.methods.get },
});

extendedScenario("sessions with a higher stateVersion follow the hosts that can read them", {
  ...once,
  seeds: 3,
}, async (sim) => {
  const migrated: Program = (node) =>
    node.host(cents, {
      create: () => ({ cents: 0 }),
      migrate: (old) => ({ cents: 100 * (old as { total: number }).total }),
      add: ({ count }, { state }) => (state.cents += 100 * count) / 100,
      get: (_, { state }) => ({ total: state.cents / 100 }),
    });
  const cluster = await ProgramCluster.start(sim, "abc", first);
  const totals = new Map<string, number>();
  const calls = load(cluster, async (name, key) => {
    await cluster.node(name).session(v1, key).add(one());
    totals.set(key, (totals.get(key) ?? 0) + 1);
  });
  for (const name of "abc") await calls.deploy(name, migrated);
  for (const name of "cb") await calls.deploy(name, first);
  await calls.stop();
  for (const [key, total] of totals) {
    assert.deepEqual(await cluster.node("b").session(v1, key).get(), { total });
  }

  // Without a newer host, the state is refused and kept.
  await cluster.deploy("a", first);
  const session = cluster.node("b").session(v1, "k0");
  await assert.rejects(session.add(one()), { code: "unavailable", message: /state version 2/ });
  await cluster.deploy("c", migrated);
  assert.deepEqual(await session.get(), { total: totals.get("k0") });
});
