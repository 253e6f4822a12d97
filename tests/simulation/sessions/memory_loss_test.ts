// A session type with `durability: "memory"` after all its hosts have stopped.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

scenario("a lost memory type gets only advice that helps", { seeds: 1, runs: 1 }, async (sim) => {
  let ifLost: "fail" | "empty" = "fail";
  const room = () =>
    defineSession("room", {
      version: 1,
      shards: 1,
      durability: "memory",
      ifLost,
      state: z.int(),
      methods: { enter: { input: z.void(), output: z.int() } },
    });
  const host = await sim.node("a", async (host, context) => {
    const plugins = { static: { seeds: ["a:7000"] }, raft: true };
    const node = await simulatedNode({ plugins })(host, context);
    node.host(room(), { create: () => 0, enter: (_, context) => ++context.state });
    return node;
  });
  const enter = () => host.value.session(room(), "r").enter();
  const restart = async () => {
    await host.stop();
    await host.start();
    await sim.run(20_000);
  };
  await sim.run(15_000);
  assert.equal(await enter(), 1);

  await restart();
  const error = await enter().catch((it) => it);
  assert.equal(error.code, "state_lost");
  for (const advice of [error.message, host.value.health().reasons.join()]) {
    assert.match(advice, /accept-loss room.*ifLost: "empty"/);
    assert.doesNotMatch(advice, /restore/);
  }

  ifLost = "empty";
  await restart();
  assert.equal(await enter(), 1);
});
