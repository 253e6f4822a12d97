// Damage that hides which rows were changed last brings older ones back, and the report says so.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { list, listParts, once, SessionWorld } from "../sessions/fixture.ts";

scenario("an accepted loss names the deleted sessions that are back", once, async (sim) => {
  const world = await SessionWorld.start(
    sim,
    "a",
    defineSession("list", { ...listParts, shards: 1 }),
  );
  const [host] = world.hosts;
  const flush = () => host.value.sessions(list).count();
  const write = (key, text) => world.run(key, ({ state }) => void (state.padding = text));
  // The journal must no longer have the whole history.
  for (let round = 0; round < 26; round++) await write("z", `${round % 10}`.repeat(900_000));
  for (const key of "abcdefghijklmnopqrstuvw") await write(key, "valid");
  await flush();
  await sim.run(30_000);
  const file = host.value.get(databases).files.get("sessions.db");
  const { id } = file.prepare("SELECT max(id) AS id FROM blocks").get();
  for (const key of "bcd") await world.run(key, (context) => context.delete());
  await host.stop();
  file.prepare("DELETE FROM blocks WHERE id > ?").run(id);
  await host.start();
  await sim.until(() => /accept-loss/.test(host.value.health().reasons.join()), 60_000);
  await host.value.get(replicationLog).acceptLoss("list");
  await sim.run(5000);
  const lost = sim.logs.filter((it) => it.message === "A shard has lost data.").map((it) =>
    it.fields.lost
  );
  assert.deepEqual(lost.filter((it) => /older/.test(it)), [
    'the state of each session between "b" and "d" may be an older one, or may have been deleted',
    'the state of the session "c" may be an older one, or may have been deleted',
  ]);
});
