// In a large cluster, most hosts ping each other rarely.
import assert from "node:assert/strict";
import { Channel } from "../../../plugins/data/replication_log/hosts/channel.ts";
import { statusType } from "../../../plugins/data/replication_log/hosts/host_monitor.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { LogWorld } from "./fixture.ts";

extendedScenario(
  "18 idle hosts ping few others, and fail over as fast",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const hosts = "abcdefghijklmnopqr";
    const world = await LogWorld.start(sim, hosts, { voters: "v", definition: { shards: 36 } });
    await sim.run(6000);
    const { send } = Channel.prototype;
    let pings = 0;
    Channel.prototype.send = function (node, type, ...rest) {
      if (type === statusType) pings++;
      send.call(this, node, type, ...rest);
    };
    await sim.run(3000).finally(() => Channel.prototype.send = send);
    const eachTick = pings / hosts.length / 10;
    assert.ok(eachTick < 10, `${eachTick} pings`);

    for (const name of "ab") {
      world.nodes[name].crash({ connections: "silent" });
      await sim.until(
        () => world.applied.every((_, shard) => world.primaries(shard).length > 0),
        2200,
      );
    }

    // No observer notices that only the link between a primary and its backup has failed.
    const whole = (await world.status()).shards.filter((it) => it.copies.length === 3).slice(0, 4);
    for (const { copies } of whole) sim.partition([copies[0].node], [copies[2].node]);
    const since = sim.now;
    await Promise.allSettled(whole.map((it) => world.append(it.shard)));
    assert.ok(sim.now - since < 2500, `${sim.now - since} ms`);
  },
);

scenario(
  "a dead host is dialled less and less often, and its next death is noticed at once",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const world = await LogWorld.start(sim, "abc", { voters: "v", definition: { shards: 6 } });
    const hasAllPrimaries = () => world.applied.every((_, at) => world.primaries(at).length > 0);
    const failedDials = () => world.nodes.a.value.metrics().communication.connection_errors;
    world.nodes.c.crash();
    await sim.run(10_000);
    const before = failedDials();
    await sim.run(10_000);
    assert.ok(failedDials() - before < 40, `${failedDials() - before} dials`);

    await sim.restart("c");
    await sim.until(() => world.applied.some((_, at) => world.primaries(at).includes("c")), 60_000);
    world.nodes.c.crash();
    await sim.until(hasAllPrimaries, 700);
  },
);
