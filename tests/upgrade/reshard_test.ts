// A caller of release 6 knows no layouts, so it must not reach the shards that resharding has made.
import assert from "node:assert/strict";
import { simulate } from "../../simulation.ts";
import { account, keysOf, World } from "../simulation/reshard/fixture.ts";
import { once } from "../simulation/sessions/fixture.ts";
import { Runtime } from "./runtimes.ts";

const keys = keysOf(8);
const brief = { timeout: "500ms" };

Deno.test("a caller of release 6 gets a right answer or an error through a resharding", async () => {
  await using release = await Runtime.of(6);
  const old = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, maxVirtualMs: once.maxVirtualMs }, async (sim) => {
    const plugins = {
      static: { seeds: ["a:7000"] },
      raft: true,
      policy: { allow: [{ nodes: ["old"], read: ["sessions"] }] },
    };
    const world = await World.start(sim, "a", account, "a", plugins);
    const start = old.simulatedNode({ node: { type: "rhizomorph" }, plugins });
    const caller = (await sim.node("old", start)).value;
    await sim.run(2000);
    for (const key of keys) await caller.session(account, key).add(1);

    const all = caller.sessions(account);
    const listKeys = async () => (await Array.fromAsync(all.list(brief), (it) => it.key)).join();
    const readBalance = (key: string) => caller.session(account, key).balance(undefined, brief);
    // A shard that lacks a key would answer with a new session, a short list or a low count.
    const reads = [
      { read: () => all.count(brief), expected: keys.length },
      { read: listKeys, expected: keys.toSorted().join() },
      ...keys.map((key) => ({ read: () => readBalance(key), expected: 1 })),
    ];
    const countAnswers = async (): Promise<number> => {
      const outcomes = await Promise.allSettled(reads.map((it) => it.read()));
      for (const [at, outcome] of outcomes.entries()) {
        if (outcome.status === "fulfilled") assert.equal(outcome.value, reads[at].expected);
        else assert.match(outcome.reason.code, /^(unavailable|not_found|timeout)$/);
      }
      return outcomes.filter((it) => it.status === "fulfilled").length;
    };
    assert.equal(await countAnswers(), reads.length);

    // Until the old shards' records are deleted, it still sends requests to their owners.
    await world.reshard({ shards: 5, partitioned: true });
    for (let round = 0; round < 10; round++) {
      await countAnswers();
      await sim.run(100 * round);
    }
    await world.assertSwept(5);
    assert.equal(await countAnswers(), 0);
    await world.assertBalances(keys, 1);
  });
});
