// Calls to one key are pipelined through async handlers without outside effects, and middleware.
import assert from "node:assert/strict";
import { CallError, defineSession } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { type list, listParts, once, patient, SessionWorld } from "./fixture.ts";
import { checkOrderThroughFaults, pipelinedList, range, slowDownCaller } from "./ordered_calls.ts";

const often = { ...once, seeds: 3 };

async function startWorld(sim: Simulation, definition = pipelinedList): Promise<SessionWorld> {
  const world = await SessionWorld.start(sim, "abc", definition);
  slowDownCaller(world);
  return world;
}

function withScript(outsideEffects: boolean): typeof list {
  const script = { ...listParts.methods.script, outsideEffects };
  const methods = { ...listParts.methods, script };
  return defineSession("list", { ...listParts, methods }) as typeof list;
}

/** Keeps the owner of the key from committing. */
function cutOffBackups(world: SessionWorld): void {
  const owner = world.ownerOf("k");
  const backups = world.hosts.filter((it) => it !== owner).map((it) => it.name);
  world.sim.partitionOneWay([owner.name], backups);
}

extendedScenario("async handlers without outside effects wait for no answer", once, async (sim) => {
  const world = await startWorld(sim);
  const session = world.session("k");
  const sinceMs = sim.now;
  const calls = range(500).map(async (item) => {
    const refused = session.slowPush({ item: -item, ms: 0.1 }, patient);
    const length = session.slowPush({ item, ms: 0.1 }, patient);
    await assert.rejects(refused, { errorName: "refused", data: -item });
    return await length;
  });
  assert.deepEqual(await Promise.all(calls), range(500));
  // One at a time, they would need 1,000 round trips of 20 ms.
  assert.ok(sim.now - sinceMs < 2000, `${sim.now - sinceMs} ms`);
});

extendedScenario(
  "middleware runs once for each pipelined call, and reorders none",
  once,
  async (sim) => {
    const world = await startWorld(sim);
    const session = world.session("k");
    let runs = 0;
    world.ownerOf("k").value.use(async (_call, next) => {
      runs++;
      await sim.run(sim.random.float());
      return await next();
    });
    const sinceMs = sim.now;
    const calls = range(500).map((item) =>
      item % 2 === 0 ? session.push(item, patient) : session.slowPush({ item, ms: 0.1 }, patient)
    );
    assert.deepEqual(await Promise.all(calls), range(500));
    assert.equal(runs, 500);
    assert.ok(sim.now - sinceMs < 1500, `${sim.now - sinceMs} ms`);
  },
);

scenario("calls behind one that middleware refuses pass through it once", once, async (sim) => {
  const world = await startWorld(sim);
  const session = world.session("k");
  const seen: unknown[] = [];
  world.ownerOf("k").value.use(async ({ input }, next) => {
    seen.push(input);
    await sim.run(1);
    if (Number(input) % 40 === 0) throw new CallError("permission_denied", "not this one");
    return await next();
  });
  await Promise.allSettled(range(200).map((item) => session.push(item, patient)));
  assert.deepEqual(seen, range(200));
  assert.deepEqual(await session.read(), range(200).filter((it) => it % 40 !== 0));
});

scenario("a call that hangs in middleware holds up none after its deadline", once, async (sim) => {
  const world = await startWorld(sim);
  const session = world.session("k");
  const gate = Promise.withResolvers<void>();
  world.ownerOf("k").value.use(({ input }, next) => input === 0 ? gate.promise : next());
  const hanging = assert.rejects(session.push(0, { timeout: "1s" }), { code: "deadline_exceeded" });
  const calls = range(10).map((item) => session.push(item, { timeout: "2s" }));
  assert.deepEqual(await Promise.all(calls), range(10));
  await hanging;
  gate.resolve();
});

scenario("pipelined calls to a slow handler do not crowd out another node's", once, async (sim) => {
  const world = await startWorld(sim);
  const session = world.session("k");
  const many = Promise.all(range(100).map((item) => session.slowPush({ item, ms: 100 }, patient)));
  await sim.run(3000);
  await world.session("k", world.hosts[0]).push(0, { timeout: "300ms" });
  await many;
});

scenario("waiting calls leave their caller room for calls to other keys", once, async (sim) => {
  const world = await startWorld(sim);
  for (const { value } of world.hosts) {
    await value.reconfigure({ plugins: { services: { maxConcurrentCalls: 16 } } });
  }
  const session = world.session("k");
  const many = Promise.all(range(30).map((item) => session.slowPush({ item, ms: 100 }, patient)));
  await sim.run(50);
  await Promise.all(range(6).map((it) => world.session(`other-${it}`).push(1, patient)));
  assert.deepEqual(await many, range(30));
});

scenario("changes that are rolled back are made again, once and in order", once, async (sim) => {
  const world = await startWorld(sim, withScript(false));
  const seen: number[] = [];
  world.script = ({ state }) => {
    seen.push(state.items.length);
    return Promise.resolve(state.items.push(0));
  };
  cutOffBackups(world);
  const calls = Promise.all(range(5).map(() => world.session("k").script(undefined, patient)));
  await sim.run(100);
  assert.deepEqual(seen, [0, 1, 2, 3, 4]);
  world.ownerOf("k").crash();
  assert.deepEqual(await calls, range(5));
  assert.deepEqual(seen, [0, 1, 2, 3, 4, 0, 1, 2, 3, 4]);
});

for (const kind of ["async", "declared"]) {
  scenario(`a handler with effects (${kind}) sees only committed changes`, once, async (sim) => {
    const world = await startWorld(sim, kind === "async" ? pipelinedList : withScript(true));
    const session = world.session("k");
    let runs = 0;
    world.script = () => {
      runs++;
      return kind === "async" ? Promise.resolve() : undefined;
    };
    await session.script(undefined, patient);
    cutOffBackups(world);
    const change = kind === "async" ? session.slowPush({ item: 1, ms: 1 }) : session.push(1);
    const calls = Promise.all([change, session.script(undefined, patient)]);
    await sim.run(200);
    assert.equal(runs, 1);
    sim.heal();
    await calls;
    assert.equal(runs, 2);
  });
}

scenario("the error of an aborted attempt is not the outcome of its call", once, async (sim) => {
  const world = await startWorld(sim, withScript(false));
  const session = world.session("k");
  world.script = async ({ state, signal }) => {
    await sim.run(50);
    signal.throwIfAborted();
    return state.items.push(0);
  };
  const calls = Promise.all(range(5).map(() => session.script(undefined, patient)));
  await sim.run(80);
  sim.reset("user", world.ownerOf("k").name);
  assert.deepEqual(await calls, range(5));
});

extendedScenario("async calls keep their order and outcome through faults", often, async (sim) => {
  await checkOrderThroughFaults(await startWorld(sim));
});

extendedScenario("they do so behind middleware too", often, async (sim) => {
  const world = new SessionWorld(sim);
  world.definition = pipelinedList;
  world.runtimeOf = () => (options) => async (host, context) => {
    const node = await simulatedNode(options)(host, context);
    node.use(async ({ side }, next) => {
      if (side === "server") await host.sleep(host.random());
      return await next();
    });
    return node;
  };
  await world.start("abc");
  slowDownCaller(world);
  await checkOrderThroughFaults(world);
});

Deno.test("outsideEffects must be a boolean", () => {
  assert.throws(
    () => withScript("no" as never),
    /script has outsideEffects: "no"; it must be true/,
  );
});
