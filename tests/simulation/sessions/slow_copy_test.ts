// A host returns over a link that is slower than the writes to its shard.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

const stateBytes = 60_000;

/** Starts callers that by default would write 1.5 MB a second, and a copy that lags by 3 MB. */
async function startLagging(
  sim: Simulation,
  callers: number,
  bytesPerSecond: number,
  pauseMs = callers * stateBytes / 1500,
) {
  const definition = defineSession("list", { ...listParts, shards: 1 });
  const world = await SessionWorld.start(sim, "abc", definition);
  const noise = Uint8Array.from({ length: 500_000 }, () => sim.random.below(256)).toBase64();
  world.script = ({ state }) => {
    const start = sim.random.below(noise.length - stateBytes);
    state.padding = noise.slice(start, start + stateBytes);
  };
  const write = (key: number) => world.session(`${key}`).script(undefined, patient);
  const primary = world.ownerOf("0");
  const [backup, slow] = world.hosts.filter((it) => it !== primary);
  slow.crash();
  for (let count = 0; count < 50; count++) await write(count % Math.max(1, callers));
  sim.link(primary.name, slow.name, { bytesPerSecond });
  await slow.start();

  let isWriting = true;
  const latenciesMs: number[] = [];
  const writers = Array.from({ length: callers }, async (_, key) => {
    while (isWriting) {
      const sinceMs = sim.now;
      await write(key);
      latenciesMs.push(sim.now - sinceMs);
      await sim.run(pauseMs);
    }
  });
  return {
    primary,
    backup,
    slow,
    latenciesMs,
    async isInSync() {
      const [{ shards: [{ copies }] }] = await primary.value.get(replicationLog).status();
      return copies.some((it) => it.node === slow.name && it.role === "backup");
    },
    async [Symbol.asyncDispose]() {
      isWriting = false;
      await Promise.all(writers);
    },
  };
}

scenario("a copy on a slow link catches up, and health names it meanwhile", once, async (sim) => {
  await using shard = await startLagging(sim, 2, 350_000);
  const reasons = new Set<string>();
  for (let seconds = 0; !await shard.isInSync(); seconds++) {
    assert(seconds < 90, "the copy has not caught up");
    for (const reason of shard.primary.value.health().reasons) reasons.add(reason);
    await sim.run(1000);
  }
  assert.match([...reasons].join(), new RegExp(`1 shard slowed .* copy on "${shard.slow.name}"`));
  await sim.until(() => shard.primary.value.health().status === "healthy", 5000);
});

extendedScenario(
  "a slow copy holds up neither a backup nor, for long, a commit",
  once,
  async (sim) => {
    await using shard = await startLagging(sim, 96, 600_000);
    await sim.until(() => shard.latenciesMs.at(-1)! > 500, 60_000);
    await sim.run(10_000);
    const sinceMs = sim.now;
    await Array.fromAsync(shard.backup.value.get(backups).take());
    assert(sim.now - sinceMs < 20_000, `the backup took ${sim.now - sinceMs} ms`);
    // A handover waits for 2 s: for the handlers' commits, and then for the last one.
    const worstMs = Math.max(...shard.latenciesMs);
    assert(worstMs < 1000, `a write took ${worstMs} ms`);
  },
);

for (const [callers, bytesPerSecond, limitSeconds] of [[0, 100_000, 60], [1, 150_000, 150]]) {
  extendedScenario(
    `a copy whose appends take seconds catches up beside ${callers} callers`,
    once,
    async (sim) => {
      await using shard = await startLagging(sim, callers, bytesPerSecond, 300);
      for (let seconds = 0; !await shard.isInSync(); seconds++) {
        assert(seconds < limitSeconds, "the copy has not caught up");
        await sim.run(1000);
      }
    },
  );
}
