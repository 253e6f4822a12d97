import assert from "node:assert/strict";
import { fakeHost } from "../../tests/doubles/kernel.ts";
import { Announcements } from "./announcements.ts";

/** A seed with this many links. `announce` returns the time until all of them were woken. */
function seedWith(count: number) {
  const host = fakeHost();
  const links = Array.from({ length: count }, () => ({ peer: { type: "rhizomorph" as const } }));
  let woken = 0;
  const wake = () => void woken++;
  const announcements = new Announcements({ host, type: "sclerotia", nodes: () => count, wake });
  const announce = async (busyMs = 0) => {
    const sinceMs = host.now();
    woken = 0;
    for (const link of links) announcements.add(link);
    await host.barrier();
    host.spend(busyMs);
    await host.advance(0);
    while (woken < count) await host.advance(50);
    return host.now() - sinceMs;
  };
  return announce;
}

Deno.test("a seed announces at once in a small cluster, and in batches in a large one", async () => {
  assert.equal(await seedWith(16)(), 0);
  assert.equal(await seedWith(100)(), 150);
});

Deno.test("a seed whose timers are late waits longer, and recovers", async () => {
  const announce = seedWith(100);
  await announce(60_000);
  const afterPause = await announce();
  assert.ok(afterPause > 1000 && afterPause < 1500, `${afterPause} ms`);
  for (let batch = 0; batch < 15; batch++) await announce();
  assert.ok(await announce() <= 200);
});
