import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { list, listParts, once, patient, SessionWorld } from "./fixture.ts";

scenario("callers are told that a deploy has changed the number of shards", once, async (sim) => {
  const world = await SessionWorld.start(sim, "a");
  await world.session("key").push(1);

  world.definition = defineSession("list", { ...listParts, shards: 3 });
  await world.restartAll();
  await assert.rejects(world.session("key").push(2), {
    code: "unavailable",
    mayHaveRun: false,
    message: /defined here with 3 shards .* created with 2 .* restore those values/,
  });

  world.definition = list;
  await world.restartAll();
  assert.deepEqual(await world.session("key").read(undefined, patient), [1]);
});
