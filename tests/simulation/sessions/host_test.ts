// The behaviour of one session on its host: order, atomicity, limits, versions and expiry.
import assert from "node:assert/strict";
import { z } from "zod";
import { type AdminRoutes, adminRoutes } from "../../../core/contracts/admin.ts";
import { services } from "../../../core/contracts/services.ts";
import { sessionLimits } from "../../../core/contracts/sessions.ts";
import { codeOf, defineSession } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { list, type ListContext, listParts, once, patient, SessionWorld } from "./fixture.ts";

async function statisticsOf({ hosts: [host] }: SessionWorld) {
  let routes: AdminRoutes;
  await using _found = host.value.with(adminRoutes as never, (it: AdminRoutes) => {
    if (it.operations?.some(({ path }) => path === "/api/v1/sessions")) routes = it;
  });
  return (await (await routes!.fetch(new Request("http://node/api/v1/sessions"))).json()).types[0];
}

scenario("a key's calls run in order, in a bounded queue", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const session = world.session("k");
  const calls = [session.slowPush({ item: 1, ms: 900 }), session.slowPush({ item: 2, ms: 5 })];
  const late = assert.rejects(session.push(9, { timeout: 300 }), { code: "deadline_exceeded" });
  calls.push(session.push(3));
  assert.equal(await world.session("other").push(1, { timeout: 500 }), 1);
  assert.deepEqual(await Promise.all(calls), [1, 2, 3]);
  await late;

  const stuck = session.slowPush({ item: 9, ms: 1e10 }, { timeout: "3s" });
  const outcomes = await Promise.allSettled([
    stuck,
    ...Array.from({ length: sessionLimits.queuedCalls + 1 }, () => session.read()),
  ]);
  const codes = outcomes.flatMap((it) => it.status === "rejected" ? [codeOf(it.reason)] : []);
  assert.deepEqual(codes.slice(0, 2), ["deadline_exceeded", "overloaded"]);
  assert.deepEqual(await session.read(), [1, 2, 3]);
  assert.equal((await statisticsOf(world)).hotKeys[0].key, "k");
});

scenario("a handler that fails or exceeds a limit changes nothing", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const session = world.session("k");
  assert.deepEqual(await session.read(), []);
  assert.equal((await statisticsOf(world)).changes, 0);
  await assert.rejects(session.push(-1), { code: "application", errorName: "refused" });
  const timer = { method: "push", input: 1, after: 1 } as const;
  const faults: [string, (context: ListContext) => number | void][] = [
    ["internal", () => 0.5],
    ["internal", ({ state }) => void state.items.push(0.5)],
    ["internal", ({ publish }) => publish(0.5)],
    ["internal", ({ setTimer }) => setTimer("t", { ...timer, input: 0.5 })],
    ["internal", ({ setTimer }) => setTimer("t", { ...timer, method: "none" as never })],
    ["too_large", ({ state }) => void (state.padding = "x".repeat(sessionLimits.stateBytes))],
    ["too_large", ({ publish }) => Array(257).fill(1).forEach(publish)],
    ["too_large", ({ setTimer }) => Array(65).fill(1).forEach((_, at) => setTimer(`${at}`, timer))],
  ];
  for (const [code, fault] of faults) {
    const call = world.run("k", (context) => (context.state.items.push(1), fault(context)));
    await assert.rejects(call, { code });
  }
  await sim.run(1000);
  assert.deepEqual(await session.read(), []);
});

scenario("a call chain that returns to its key fails at once", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  let message = "";
  await world.run("x", async ({ key }, node) => {
    await node.session(list, key === "x" ? "y" : "x").script()
      .catch((error) => message = error.message);
  });
  assert.match(message, /list\/x -> list\/y -> list\/x/);
});

extendedScenario("an idempotency key works across callers for a day", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const options = { ...patient, idempotencyKey: "order-1" };
  const both = () => [world.session("k"), world.session("k", world.hosts[0])];
  assert.deepEqual(await Promise.all(both().map((it) => it.push(7, options))), [1, 1]);
  await assert.rejects(world.session("k").push(8, options), { code: "invalid_argument" });
  await world.restartAll(9 * 60_000);
  assert.equal(await world.session("k").push(7, options), 1);
  for (const name of ["a", world.caller.name]) sim.clock(name).step(24 * 3_600_000);
  await sim.run(12 * 60_000); // An owner trusts no earlier clock.
  assert.equal(await world.session("k").push(7, options), 2);
});

scenario("state is migrated when it changes, and newer state is refused", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  for (const key of ["read", "changed"]) await world.session(key).push(1);
  world.definition = defineSession("list", { ...listParts, stateVersion: 2 });
  world.migrate = (state, version) => ({
    items: [...(state as { items: [] }).items, 10 * version],
  });
  await world.restartAll();
  assert.deepEqual(await world.session("read").read(undefined, patient), [1, 10]);
  assert.equal(await world.session("changed").push(2, patient), 3);
  world.definition = list;
  await world.restartAll();
  assert.deepEqual(await world.session("read").read(undefined, patient), [1]);
  await assert.rejects(world.session("changed").push(3, patient), /has state version 2/);
});

scenario("an idle session expires, and reads keep it alive", once, async (sim) => {
  const definition = defineSession("list", { ...listParts, expireAfter: "10s" });
  const world = await SessionWorld.start(sim, "a", definition);
  for (const key of ["idle", "used"]) await world.session(key).push(1);
  for (let round = 0; round < 3; round++) {
    await sim.run(9900);
    assert.deepEqual(await world.session("used").read(), [1]);
  }
  assert.deepEqual(await world.session("idle").read(), []);
  assert.equal((await statisticsOf(world)).expired, 1);
});

scenario("timers fire once, can be replaced or cleared, and are retried", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  await world.run("k", ({ setTimer }) => {
    for (const input of [1, 2, 3]) setTimer(`${input}`, { method: "push", input, after: "1s" });
    setTimer("1", { method: "push", input: 4, after: "2s" });
  });
  await world.run("k", ({ clearTimer }) => clearTimer("2"));
  await world.run(
    "gone",
    ({ setTimer }) => setTimer("t", { method: "push", input: 1, after: 900 }),
  );
  await world.run("gone", (context) => context.delete());
  await world.run("flaky", ({ setTimer }) => setTimer("t", { method: "script", after: "1s" }));
  let runs = 0;
  world.script = ({ state }) => {
    state.items.push(++runs);
    if (runs < 4) throw new Error("not yet");
  };
  await sim.run(20_000);
  const states = await Promise.all(["k", "gone", "flaky"].map((it) => world.session(it).read()));
  assert.deepEqual(states, [[3, 4], [], [4]]);
});

scenario("a subscription resumes, or says why it cannot", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const session = world.session("k");
  const first = async (after: number) => {
    for await (const event of session.subscribe({ after })) return event;
  };
  for (const base of [0, 150]) {
    await world.run("k", ({ publish }) => {
      for (let at = 1; at <= 150; at++) publish(base + at);
    });
  }
  assert.deepEqual(await first(0), { sequence: 45, value: 45 });
  assert.deepEqual(await first(44), { sequence: 45, value: 45 });
  await assert.rejects(first(43), /oldest event that it keeps is 45/);
  const live = Array.fromAsync(session.subscribe());
  await sim.run(500);
  await world.run("k", (context) => (context.publish(0), context.delete()));
  assert.deepEqual(await live, [{ sequence: 301, value: 0 }]);
  await session.push(7);
  assert.deepEqual(await first(0), { sequence: 302, value: 7 });
  await assert.rejects(first(200), /was deleted/);
});

scenario("a subscriber that stops reading is cut off", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const events = world.session("k").subscribe();
  const started = events.next();
  await sim.run(500);
  for (let round = 0; round < 200; round++) {
    await world.run("k", ({ publish }) => Array(256).fill(2 ** 50).forEach(publish));
  }
  await started;
  await world.run("k", (context) => context.delete());
  await assert.rejects(Array.fromAsync(events), /fell \d+ events behind/);
});

scenario("a full disk refuses changes and loses nothing", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const session = world.session("k");
  await session.push(1);
  world.hosts[0].disk.full = true;
  let acknowledged = 1;
  const grow = ({ state }: ListContext) => {
    state.padding = `${state.items.length}`.repeat(400_000);
    return state.items.push(2);
  };
  await assert.rejects(async () => {
    world.script = grow;
    while (acknowledged < 99) acknowledged = (await session.script())!;
  });
  world.hosts[0].disk.full = false;
  await world.restartAll();
  assert((await session.read(undefined, patient)).length >= acknowledged);
  await session.push(3, patient);
});

scenario(
  "an idempotency key outlasts any jump of the clock by ten minutes",
  once,
  async (sim) => {
    const world = await SessionWorld.start(sim, "a");
    const push = () => world.session("k").push(1, { ...patient, idempotencyKey: "order-1" });
    await push();
    for (const name of ["a", world.caller.name]) sim.clock(name).step(25 * 3_600_000);
    await sim.run(9 * 60_000);
    assert.equal(await push(), 1);
    await sim.run(3 * 60_000);
    assert.equal(await push(), 2);
  },
);

scenario("a call that times out behind its key says that the key was busy", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  const slow = world.session("k", world.hosts[0]).slowPush({ item: 1, ms: 8000 }, patient);
  await sim.run(100);
  await assert.rejects(world.session("k").push(2), {
    code: "deadline_exceeded",
    message: /the key was busy for \d+ ms[^(]*$/,
  });
  await slow;
  assert.deepEqual(await world.session("k").read(), [1]);
  await assert.rejects(
    world.session("k").slowPush({ item: 3, ms: 8000 }),
    /owner is up|handler of/,
  );
});

scenario(
  "a state that cannot be read is refused, and any session can be deleted",
  once,
  async (sim) => {
    const loose = { ...listParts, state: z.any() };
    const world = await SessionWorld.start(sim, "a", defineSession("list", loose));
    await world.session("k").push(1);
    const odd = JSON.parse('{"__proto__":"x"}');
    await assert.rejects(world.run("k", ({ state }) => void (state.odd = odd)));
    assert.deepEqual(await world.session("k").read(), [1]);

    world.definition = defineSession("list", { ...loose, stateVersion: 2 });
    world.migrate = () => {
      throw new Error("unexpected layout");
    };
    await world.restartAll();
    await assert.rejects(world.session("k").read(undefined, patient), { code: "internal" });
    await assert.rejects(world.run("k", (context) => context.publish(1)), { code: "internal" });
    await world.run("k", (context) => context.delete());
    assert.deepEqual(await world.session("k").read(), []);
  },
);

scenario("types that are hosted together share one directory record", once, async (sim) => {
  const node = (await SessionWorld.start(sim, "a")).hosts[0].value;
  const own = () => node.get(services).records()[0];
  const before = own();
  for (let at = 0; at < 20; at++) {
    const methods = { read: listParts.methods.read };
    const type = defineSession(`type${at}`, { ...listParts, methods });
    node.host(type, { create: () => ({ items: [] }), read: (_, { state }) => state.items });
  }
  assert.equal(own().services.length, before.services.length + 20);
  await sim.run(1000);
  assert.equal(own().version, before.version + 1);
});
