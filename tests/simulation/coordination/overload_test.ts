// More store writes than a link carries: the surplus is refused, and locks are not held up.
import assert from "node:assert/strict";
import { z } from "zod";
import { codeOf, type Node } from "../../../mod.ts";
import { type LinkConditions, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { capacity, checkCapacity, networks, offer, valuesFor } from "../overload.ts";
import { once } from "./fixture.ts";

const bytes = z.instanceof(Uint8Array);

/** Starts a Raft group of one member, and a worker that has written over a healthy link. */
async function start(sim: Simulation, network: Partial<LinkConditions>) {
  const { value: host } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const asWorker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
  const { value: worker } = await sim.node("worker", asWorker);
  const store = worker.store("readings", bytes);
  const values = valuesFor(sim, network);
  let made = 0;
  const write = (key = `${made % 50}`) => store.set(key, values[made++ % values.length]);
  await write();
  sim.link("worker", "a", network);
  return { host, worker, store, write };
}

/** Takes and releases a lock again and again, until disposed. None may take long. */
function keepLocking(sim: Simulation, node: Node): AsyncDisposable {
  let isOver = false;
  const locking = (async () => {
    while (!isOver) {
      const sinceMs = sim.now;
      await using _lock = await node.lock("report");
      assert.ok(sim.now - sinceMs < 2500, `a lock took ${sim.now - sinceMs} ms`);
      await sim.run(500);
    }
  })();
  return {
    async [Symbol.asyncDispose]() {
      isOver = true;
      await locking;
    },
  };
}

for (const [name, network] of Object.entries(networks)) {
  const subject = `store writes over ${name}`;
  extendedScenario(`${subject} lose only their surplus, and no lock`, once, async (sim) => {
    const { worker, write } = await start(sim, network);
    await using _locking = keepLocking(sim, worker);
    await checkCapacity(sim, () => write());
  });
}

scenario("a refused store write is not applied, and holds up no lock", once, async (sim) => {
  const { host, worker, write } = await start(sim, networks["a slow link"]);
  await using _locking = keepLocking(sim, worker);
  const written: string[] = [];
  const writeNew = (at: number) => write(`new-${at}`).then(() => written.push(`new-${at}`));
  const outcomes = await offer(sim, 3 * capacity, 18, writeNew);
  assert.deepEqual(Object.keys(outcomes).sort(), ["answered", "overloaded"]);
  assert.ok(outcomes.answered >= 18 * capacity);
  const stored = await host.store("readings", bytes).list({ prefix: "new-" });
  assert.deepEqual(stored.map((it) => it.key).sort(), written.sort());
  assert.match(worker.health().reasons.join(), /refusing some writes of the store readings/);
});

scenario(
  "a write that is too slow for its timeout does not blame the quorum",
  once,
  async (sim) => {
    const { store } = await start(sim, networks["a slow link"]);
    const writing = store.set("large", sim.random.bytes(1_000_000), { timeout: "7s" });
    await assert.rejects(writing, { code: "deadline_exceeded", mayHaveRun: true });
  },
);

scenario(
  "writes that wait for room outlast an outage of over half their time",
  once,
  async (sim) => {
    const { write } = await start(sim, networks["a LAN"]);
    sim.partition(["worker"], ["a"]);
    const outcomes = Array.from({ length: 20 }, () => write().then(() => "answered", codeOf));
    await sim.run(5500);
    sim.heal();
    assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(["answered"]));
  },
);

scenario("an outage makes no surplus of the writes that have waited for it", once, async (sim) => {
  const delay = { kind: "constant", ms: 150 } as const;
  const { store } = await start(sim, { bytesPerSecond: 2_000_000, delay });
  const outcomes = await offer(sim, 40, 10, (at) => {
    if (at === 80) sim.partition(["worker"], ["a"]);
    if (at === 260) sim.heal();
    return store.set(`${at % 4}`, sim.random.bytes(10_000));
  });
  assert.deepEqual(outcomes, { answered: 400 });
});
