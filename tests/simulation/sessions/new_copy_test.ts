import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { listParts, once, patient, SessionWorld } from "./fixture.ts";

scenario("a new copy finishes although callers write faster than its link", once, async (sim) => {
  const world = await SessionWorld.start(
    sim,
    "ab",
    defineSession("list", { ...listParts, shards: 1 }),
  );
  const keys = Array.from({ length: 400 }, (_, at) => `key-${at}`);
  const noise = Uint8Array.from({ length: 500_000 }, () => sim.random.below(256)).toBase64();
  world.script = ({ state }) => {
    const start = sim.random.below(noise.length - 60_000);
    state.padding = noise.slice(start, start + 60_000);
    return state.items.push(0);
  };
  const writes = new Map<string, number>();
  const write = async (key: string) => {
    const count = await world.session(key).script(undefined, patient);
    writes.set(key, Math.max(count, writes.get(key) ?? 0));
  };
  for (const key of keys) await write(key);

  let copies = 2;
  let calls = 0;
  const reasons: string[] = [];
  const callers = Array.from({ length: 16 }, async () => {
    // Without a throttle, the rows that change are sent again for ever.
    while (copies < 3 && calls < 5000) {
      calls++;
      await write(sim.random.pick(keys));
      await sim.run(100);
    }
  });
  for (const name of "ab") sim.link(name, "c", { bytesPerSecond: 3_000_000 });
  await world.add("c");
  while (copies < 3 && calls < 5000) {
    await sim.run(500);
    const [{ shards: [shard] }] = await world.caller.value.get(replicationLog).status();
    copies = shard.copies.filter((it) => it.role !== "catching up").length;
    reasons.push(...world.ownerOf(keys[0]).value.health().reasons);
  }
  await Promise.all(callers);
  assert.equal(copies, 3);
  assert.match(reasons.join(), /writes wait for the copy on "c"/);

  world.ownerOf(keys[0]).crash();
  for (const key of keys) {
    assert.equal((await world.session(key).read(undefined, patient)).length, writes.get(key));
  }
});
