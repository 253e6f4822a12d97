// Several kinds of work at three times the rate at which the hosts take them in. Computing is free in
// virtual time, so narrow links stand in for hosts that read slowly: the same queue builds up.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineService, defineTable, type Node } from "../../../mod.ts";
import type { SimNode, Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { offer } from "../overload.ts";
import { list, once, SessionWorld } from "../sessions/fixture.ts";

const sink = defineService("sink", {
  version: 1,
  methods: { take: { input: z.instanceof(Uint8Array), output: z.void() } },
});
const blobs = defineTable("blob", { state: z.object({ bytes: z.instanceof(Uint8Array) }) });
/** A connection buffers 256 KiB, which delays all its traffic by a quarter of a second. */
const valueBytes = 32_000;
/** How many values a link carries in a second. */
const linkRate = 32;
const fillSeconds = 4;
const seconds = 5;

async function start(sim: Simulation): Promise<SessionWorld> {
  const world = await SessionWorld.start(sim, "abc", list);
  for (const { value: node } of world.hosts) {
    node.serve(sink, { take() {} });
    // A rate spreads the table from the start, so that no shard has a reason to move.
    node.host(blobs, {}, { rate: { perSecond: 100_000 } });
  }
  await sim.run(20_000);
  return world;
}

function requestsOf(
  { sim, hosts }: SessionWorld,
  { name, value: node }: SimNode<Node>,
): Record<string, (at: number) => Promise<unknown>> {
  const others = hosts.filter((it) => it.name !== name);
  let keys = 0;
  const newKey = () => `${name}-${keys++}`;
  const noise = () => Uint8Array.from({ length: valueBytes }, () => sim.random.below(256));
  const values = Array.from({ length: 16 }, noise);
  const valueAt = (at: number) => values[at % values.length];
  return {
    calls: (at) => node.client(sink).take(valueAt(at), { node: others[at % others.length].name }),
    puts: (at) => node.table(blobs).put(newKey(), { bytes: valueAt(at) }),
    updates: (at) => node.session(list, newKey()).push(at),
    transactions: (at) =>
      node.transaction(async (tx) => {
        await tx.session(list, newKey()).push(at);
        await tx.session(list, newKey()).push(at);
      }),
  };
}

async function rolesOf(node: Node): Promise<unknown> {
  const logs = await node.get(replicationLog).status();
  const { term } = await node.get(coordination).status();
  const shards = logs.flatMap((it) => it.shards);
  return { term, shards: shards.map((it) => [it.epoch, it.copies.map((copy) => copy.node)]) };
}

/**
 * Overloads the cluster from some nodes, and checks the outcomes.
 * @param large the calls and puts that each of them has room for in a second.
 * @param share the part of that which must be answered, of each kind.
 */
async function checkOverload(
  world: SessionWorld,
  callers: readonly SimNode<Node>[],
  large: { readonly calls: number; readonly puts: number },
  share: number,
): Promise<void> {
  const { sim, hosts } = world;
  const roles = await rolesOf(world.caller.value);
  for (const { name } of callers) {
    for (const host of hosts) {
      if (host.name !== name) sim.link(name, host.name, { bytesPerSecond: linkRate * valueBytes });
    }
  }
  const capacities = { ...large, updates: 10, transactions: 5 };
  const floods = callers.flatMap((caller) => {
    const requests = requestsOf(world, caller);
    return Object.entries(capacities).map(async ([kind, perSecond]) => {
      // In lockstep, the same kind would always be the newest at a gate.
      const request = (at: number) => sim.run(sim.random.below(50)).then(() => requests[kind](at));
      const filling = offer(sim, 3 * perSecond, fillSeconds, request);
      await sim.run(1000 * fillSeconds);
      const outcomes = await offer(sim, 3 * perSecond, seconds, request);
      await filling;
      const { answered = 0, overloaded = 0 } = outcomes;
      const summary = `${kind} from ${caller.name}: ${JSON.stringify(outcomes)}`;
      assert.ok(answered + overloaded >= 0.99 * 3 * perSecond * seconds, summary);
      assert.ok(answered >= share * perSecond * seconds, summary);
    });
  });
  await Promise.all(floods);
  assert.deepEqual(await rolesOf(world.caller.value), roles);
}

extendedScenario(
  "of a worker's mixed overload, what does not fit is refused",
  once,
  async (sim) => {
    const world = await start(sim);
    await checkOverload(
      world,
      [world.caller],
      { calls: 1.5 * linkRate, puts: 1.5 * linkRate },
      0.7,
    );
  },
);

extendedScenario(
  "hosts that overload each other keep their leader and copies",
  once,
  async (sim) => {
    const world = await start(sim);
    // The links also carry the copies of the puts, so they have less room than this.
    await checkOverload(world, world.hosts, { calls: linkRate, puts: 5 }, 0.7);
  },
);

scenario(
  "a path that has become longer soon carries as many calls as before",
  once,
  async (sim) => {
    const world = await start(sim);
    const { take } = world.caller.value.client(sink);
    const call = () => take(new Uint8Array(8), { node: "a" });
    await offer(sim, 300, 1, call);
    sim.link("user", "a", { delay: { kind: "constant", ms: 150 } });
    assert.deepEqual(await offer(sim, 300, 5, call), { answered: 1500 });
  },
);
