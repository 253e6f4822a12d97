// The checks for lost writes raise no alarm while voters and clients move between two releases.
import assert from "node:assert/strict";
import { z } from "zod";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("an upgrade, a rollback and a second upgrade report no lost writes", async () => {
  await using release = await Runtime.of(previousRelease);
  const old = (await import(`file://${release.path}simulation.ts`)).simulatedNode;
  const plugins = { static: { seeds: ["a:7000", "b:7000", "c:7000"] }, file: {}, raft: true };
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    let code = old;
    const voters = [];
    for (const id of "abc") {
      voters.push(await sim.node(id, (host, context) => code({ plugins })(host, context)));
    }
    const worker = { node: { type: "rhizomorph" }, plugins };
    const workers = [
      await sim.node("old", old(worker)),
      await sim.node("new", simulatedNode(worker)),
    ];
    await sim.run(10_000);
    let count = 0;
    for (const next of [simulatedNode, old, simulatedNode]) {
      code = next;
      for (const { name } of voters) {
        await sim.stop(name);
        await sim.restart(name);
        await sim.run(3000);
        for (const { value } of workers) {
          const numbers = value.store("numbers", z.int());
          assert.equal(await numbers.get("count") ?? 0, count);
          await numbers.set("count", ++count);
        }
      }
    }
    assert.deepEqual([...voters, ...workers].flatMap((it) => it.value.health().reasons), []);
    assert.deepEqual(sim.logs.filter((it) => /lost acknowledged/.test(it.message)), []);
  });
});
