// What a host frees after a resharding.
import assert from "node:assert/strict";
import { queryObjects } from "node:v8";
import { LogHost } from "../../../plugins/data/replication_log/hosting/hosted_log.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { keysOf, World } from "./fixture.ts";

const logsInMemory = () => queryObjects(LogHost, { format: "count" });

scenario("a host keeps no replaced shards in memory", once, async (sim) => {
  const world = await World.start(sim, "a");
  await world.addToEach(keysOf(8), 1);
  const before = logsInMemory();
  for (const shards of [5, 3]) {
    await world.reshard({ shards });
    await world.assertSwept(shards);
  }
  const kept = logsInMemory() - before;
  assert.ok(kept <= 0, `${kept} more logs`);
});
