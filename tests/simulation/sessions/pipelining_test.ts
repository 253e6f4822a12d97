// Many calls of one node to one key, in flight together and still in order.
import assert from "node:assert/strict";
import { services } from "../../../core/contracts/services.ts";
import { CallError, serviceError } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { list, once, patient, SessionWorld } from "./fixture.ts";
import { restartPlugins } from "../../harness/reload.ts";

const range = (length: number) => Array.from({ length }, (_, at) => at + 1);

async function slowNetwork(sim: Simulation): Promise<SessionWorld> {
  const world = await SessionWorld.start(sim, "abc");
  for (const { name } of world.hosts) {
    sim.link("user", name, { delay: { kind: "constant", ms: 10 } });
  }
  return world;
}

scenario("calls to one key do not wait for each other's answers", once, async (sim) => {
  const world = await slowNetwork(sim);
  const sinceMs = sim.now;
  const lengths = await Promise.all(range(500).map((it) => world.session("k").push(it, patient)));
  assert.deepEqual(lengths, range(500));
  // One at a time, they would need 500 round trips of 20 ms.
  assert.ok(sim.now - sinceMs < 1000, `${sim.now - sinceMs} ms`);
});

scenario("nor do calls that fail or change nothing", once, async (sim) => {
  const world = await slowNetwork(sim);
  const session = world.session("k");
  const sinceMs = sim.now;
  await Promise.all(
    range(1000).map((it) =>
      it % 2 === 0
        ? session.read(undefined, patient)
        : assert.rejects(session.push(-it, patient), { errorName: "refused", data: -it })
    ),
  );
  assert.ok(sim.now - sinceMs < 2000, `${sim.now - sinceMs} ms`);
});

scenario("calls that come too early are not counted as failures", once, async (sim) => {
  const world = await slowNetwork(sim);
  const session = world.session("k");
  const calls = range(100).map((item) => session.slowPush({ item, ms: 1 }, patient));
  assert.deepEqual(await Promise.all(calls), range(100));
  const served = world.ownerOf("k").value.get(services).statistics();
  const { calls: count, errors } = served.find((it) => it.method === "slowPush");
  assert.deepEqual([count, errors], [100, {}]);
});

extendedScenario("one node's calls to a slow key do not crowd out another's", once, async (sim) => {
  const world = await slowNetwork(sim);
  const many = Promise.all([
    ...range(300).map((it) => world.session("k").push(it, patient)),
    ...range(300).map((item) => world.session("k").slowPush({ item, ms: 100 }, patient)),
  ]);
  await sim.run(3000);
  await world.session("k", world.hosts[0]).push(0, { timeout: "500ms" });
  await many;
});

scenario("a refusal whose answer is lost is not decided again later", once, async (sim) => {
  const world = await slowNetwork(sim);
  const session = world.session("k");
  const owner = world.ownerOf("k");
  world.script = ({ state }) => {
    if (state.items.length === 0) throw serviceError(list, "refused", 0);
  };
  await session.read(undefined, patient);
  sim.partitionOneWay([owner.name], ["user"]);
  const withdrawal = assert.rejects(session.script(undefined, patient), { code: "application" });
  const deposit = session.push(1, patient);
  await sim.run(200);
  owner.crash();
  await withdrawal;
  assert.equal(await deposit, 1);
});

scenario("a pipelined refusal is repeated as it was after a failover", once, async (sim) => {
  const world = await slowNetwork(sim);
  const session = world.session("k");
  const owner = world.ownerOf("k");
  await world.run("k", () => {}); // Shows the owner that the handler is synchronous.
  world.script = ({ state }) => {
    if (state.items.length > 1) return;
    throw new CallError("conflict", "too few", { details: [1], remedy: "Add one." });
  };
  await session.read(undefined, patient);
  sim.partitionOneWay([owner.name], ["user"]);
  const refusal = { code: "conflict", message: /too few/, details: [1], remedy: "Add one." };
  const calls = Promise.all([
    session.push(1, patient),
    assert.rejects(session.script(undefined, patient), refusal),
    session.push(2, patient),
  ]);
  await sim.run(200);
  assert.deepEqual(await world.session("k", owner).read(), [1, 2]);
  owner.crash();
  assert.deepEqual(await calls, [1, undefined, 2]);
});

extendedScenario("the owner's middleware runs once for each call", once, async (sim) => {
  const world = await slowNetwork(sim);
  let runs = 0;
  world.ownerOf("k").value.use((call, next) => {
    if (call.service === "list") runs++;
    return next();
  });
  const calls = range(100).map((item) => world.session("k").slowPush({ item, ms: 1 }, patient));
  assert.deepEqual(await Promise.all(calls), range(100));
  assert.equal(runs, 100);
});

extendedScenario("calls to a large state do not overload its shard", once, async (sim) => {
  const world = await slowNetwork(sim);
  world.script = ({ state }) => {
    state.padding = `${state.items.push(0) % 10}`.repeat(400_000);
    return state.items.length;
  };
  const calls = range(80).map(() => world.session("k").script(undefined, patient));
  assert.deepEqual(await Promise.all(calls), range(80));
});

const often = { ...once, seeds: 3 };

extendedScenario(
  "calls in flight keep their order and outcome through faults",
  often,
  async (sim) => {
    const world = await slowNetwork(sim);
    const lengthsSeen: (number | undefined)[] = [];
    world.script = ({ state }) => state.items.length;
    const pushed: number[] = [];
    let isOver = false;
    const caller = async () => {
      while (!isOver) {
        const before = pushed.length;
        const session = world.session("k");
        const kind = sim.random.float();
        if (kind < 0.1) {
          lengthsSeen.push(await session.script(undefined, patient));
          assert.equal(lengthsSeen.at(-1), before, "a call without a change ran out of order");
        } else if (kind < 0.2) {
          await assert.rejects(session.push(-1, patient), { errorName: "refused", data: -1 });
        } else {
          const item = pushed.push(before + 1);
          const call = kind < 0.21
            ? session.slowPush({ item, ms: 5 }, patient)
            : session.push(item, patient);
          assert.equal(await call, item);
        }
        await sim.run(sim.random.float() * 4);
      }
    };
    for (const fault of ["crash", "reset", "pause", "stop"]) {
      isOver = false;
      const callers = Promise.all(range(40).map(caller));
      callers.catch(() => {});
      await sim.run(200 + sim.random.float() * 200);
      const owner = world.ownerOf("k");
      if (fault === "crash") {
        sim.partitionOneWay([owner.name], ["user"]);
        await sim.run(50);
        owner.crash({ connections: sim.random.pick(["silent", "reset"]) });
        sim.heal();
      } else if (fault === "reset") sim.reset("user", owner.name);
      else if (fault === "pause") owner.pause(6000);
      const stopping = fault === "stop" ? owner.stop() : undefined;
      await sim.run(100);
      isOver = true;
      await Promise.all([callers, stopping]);
      if (owner.state !== "running" && fault !== "pause") await owner.start();
      await sim.run(15_000);
    }
    assert.deepEqual(await world.session("k").read(undefined, patient), pushed);
    assert.ok(lengthsSeen.length > 0);
  },
);

extendedScenario("a reload of the caller keeps the order of its calls", once, async (sim) => {
  const world = await slowNetwork(sim);
  const session = world.session("k");
  const calls = range(600).map((item) =>
    item % 100 === 0 ? session.slowPush({ item, ms: 50 }, patient) : session.push(item, patient)
  );
  await calls[80];
  const node = world.caller.value;
  const before = node.get(services);
  await restartPlugins(node);
  assert.notEqual(node.get(services), before);
  assert.deepEqual(await Promise.all(calls), range(600));
});
