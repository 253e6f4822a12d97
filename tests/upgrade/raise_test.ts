// A simulated cluster whose operator skips a release without stopping it.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { defineSession } from "../../mod.ts";
import { oldestFormat, upgrade } from "../../plugins/shared/node/cluster_format.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { Runtime } from "./runtimes.ts";

const tooOld = oldestFormat - 1;
const counter = defineSession("counter", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int() } },
});
const handlers = { create: () => ({ count: 0 }), add: (_, { state }) => ++state.count };

Deno.test("only a reachable node of too old a release delays the format, and is fenced later", async () => {
  await using release = await Runtime.of(tooOld);
  const old = (await import(`file://${release.path}simulation.ts`)).simulatedNode;
  const plugins = { static: { seeds: ["a:7000", "b:7000"] }, file: {}, raft: true };
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const code = { a: old, b: old, c: old };
    const nodes = {};
    for (const id of "abc") {
      nodes[id] = await sim.node(id, async (host, context) => {
        const node = await code[id]({ plugins })(host, context);
        node.host(counter, handlers);
        return node;
      });
    }
    const add = (id) => nodes[id].value.session(counter, "key").add(undefined, { timeout: "60s" });
    const reasonsOf = (id) => nodes[id].value.health().reasons.join();
    const format = async () => (await nodes.a.value.get(upgrade).status()).format;
    const upgradeNode = async (id) => {
      await sim.stop(id);
      code[id] = simulatedNode;
      await sim.restart(id);
      await sim.run(20_000);
    };
    await sim.run(20_000);
    assert.equal(await add("a"), 1);

    await upgradeNode("a");
    const blocks = `is a Raft member and runs release ${tooOld}`;
    assert.match(reasonsOf("a"), new RegExp(`"b" ${blocks}; "c" ${blocks}; to keep serving`));
    assert.match(reasonsOf("a"), /cannot host "counter"/);
    assert.equal(await format(), tooOld);
    assert.equal(await add("b"), 2);

    await upgradeNode("b");
    assert.equal(await format(), tooOld);
    await sim.stop("c");
    await sim.run(20_000);
    assert.equal(await format(), oldestFormat);
    assert.equal(await add("a"), 3);
    assert.doesNotMatch(reasonsOf("a"), /format/);

    await sim.restart("c");
    await sim.run(20_000);
    assert.match(reasonsOf("c"), new RegExp(`finalized at release ${oldestFormat}; upgrade`));
    const { voters, learners } = await nodes.a.value.get(coordination).status();
    assert.deepEqual([...voters, ...learners].sort(), ["a", "b"]);

    await upgradeNode("c");
    assert.equal(await add("c"), 4);
    await sim.until(() => [..."abc"].every((id) => reasonsOf(id) === ""));
  });
});
