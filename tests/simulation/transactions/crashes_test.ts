/** A node crashes at every step of a transfer between sessions. */
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { PreparedStore } from "../../../plugins/data/shards/transactions/prepared_store.ts";
import { type SimNode, simulate, type Simulation } from "../../../simulation.ts";
import { sampledPairs } from "../../harness/seeds.ts";
import { extendedScenario, withSeed } from "../harness.ts";
import { balances, once, start, transfer, transferByRaft, untilPlaced } from "./accounts.ts";
import { untilFinished, untilWhole } from "./ledger.ts";

const victims = ["the coordinator", "the first owner", "the second owner", "the Raft leader"];

/** Crashes a node at every point of a transfer. Returns whether the transfers have committed. */
async function crashAtEveryStep(
  sim: Simulation,
  run: typeof transfer,
  victim: string,
  afterCrash?: (survivor: SimNode<Node>) => Promise<void>,
): Promise<Set<boolean>> {
  const { nodes, nodes: [w], keys, ownerOf } = await start(sim);
  const outcomes = new Set<boolean>();
  let step = 0;
  // Each hook is one step: before and after each of the coordinator's calls.
  for (let crashAt = 0, total = 0; crashAt <= step; crashAt++) {
    const leader = await untilWhole(sim, w);
    await untilPlaced(sim, w);
    const targets = [w, ...keys.map(ownerOf), nodes.find((it) => it.name === leader)!];
    const target = targets[victims.indexOf(victim)];
    const crashed = Promise.withResolvers<void>();
    let count = 0;
    const hook = async () => {
      step = Math.max(step, count + 1);
      if (count++ !== crashAt) return;
      await sim.run(0);
      target.crash({ connections: sim.random.pick(["reset", "silent"]) });
      crashed.resolve();
      if (target === w) await new Promise(() => {});
    };
    const { host } = w;
    const hooks = w.value.use(async (call, next) => {
      // The second shard's turn comes later, so that a crash can fall between the two.
      if (call.key === keys[1]) await host.sleep(20);
      await hook();
      const result = await next();
      await hook();
      return result;
    });
    const result = run(w, keys, { timeout: "20s" });
    const ended = result.then(() => sim.run(1000)).then(() => "ended");
    if (await Promise.race([crashed.promise, ended]) === "ended") break;
    const survivor = nodes.find((it) => it !== target)!;
    await afterCrash?.(survivor);
    if (target !== w) await ended.then(() => hooks[Symbol.asyncDispose]());
    const [from, to] = await balances(survivor, keys);
    assert.equal(from + to, 0, "the sum has changed");
    assert.ok(to === total + 1 || (to === total && target === w));
    outcomes.add(to > total);
    total = to;
    await untilFinished(sim, survivor);
    await target.start();
  }
  assert.ok(step >= 12);
  return outcomes;
}

const deciders = [["a shard", transfer], ["Raft", transferByRaft]] as const;
for (const [[decider, run], victim] of sampledPairs(deciders, victims)) {
  extendedScenario(`a transfer that ${decider} decides survives ${victim}`, once, async (sim) => {
    const outcomes = await crashAtEveryStep(sim, run, victim);
    assert.equal(outcomes.size, victim === "the coordinator" ? 2 : 1);
  });
}

Deno.test("the crash test catches a store that forgets a decision", async () => {
  const table = "mycnet.transactions";
  const run = simulate(withSeed(once, 1), async (sim) => {
    await crashAtEveryStep(sim, transferByRaft, "the coordinator", async ({ value }) => {
      const { entries } = await value.get(coordination).read(table);
      await value.get(coordination).commit({ then: entries.map(({ key }) => ({ table, key })) });
    });
  });
  await assert.rejects(run, /the sum has changed/);
});

Deno.test("the crash test catches a shard that forgets a decision", async () => {
  const { decide } = PreparedStore.prototype;
  PreparedStore.prototype.decide = function (rows, _decision, ...rest) {
    decide.call(this, rows, undefined, ...rest);
  };
  try {
    const run = simulate(withSeed(once, 1), async (sim) => {
      await crashAtEveryStep(sim, transfer, "the coordinator");
    });
    await assert.rejects(run, /the sum has changed/);
  } finally {
    PreparedStore.prototype.decide = decide;
  }
});
