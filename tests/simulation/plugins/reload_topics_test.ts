import assert from "node:assert/strict";
import { z } from "zod";
import { defineTopic } from "../../../plugin.ts";
import { scenario } from "../harness.ts";
import { once, slowSetup, startServer } from "./reload_fixture.ts";

const ticks = defineTopic("ticks", z.int());

scenario("a setup that outlasts the pause loses no value of a topic", once, async (sim) => {
  const received: number[] = [];
  const { node, reload } = await startServer(sim, async (scope) => {
    await slowSetup(12_000)(scope);
    scope.own(await scope.needs.topics.subscribe(ticks, {}, (it) => void received.push(it)));
  }, () => {});
  const reloading = reload();
  const sent = Array.from({ length: 15 }, (_, at) => at);
  for (const value of sent) {
    await sim.run(1000);
    await node.publish(ticks, {}, value);
  }
  await reloading;
  await sim.run(1000);
  assert.deepEqual(received, sent);
});
