// A value that is lost in an outage has its gap, although its publisher ends before the outage does.
import assert from "node:assert/strict";
import { restartPlugins } from "../../harness/reload.ts";
import { scenario } from "../harness.ts";
import { any, blob, client, count, machine, noise, once, start, worker } from "./fixture.ts";

const gossip = { swim: { insecure: true } };
const ends = {
  stop: (publisher, sim) => sim.stop(publisher.name),
  reload: (publisher) => restartPlugins(publisher.value),
  async restart(publisher) {
    publisher.crash();
    await publisher.start();
  },
};

for (
  const [end, isKnown] of [["stop", false], ["reload", false], ["reload", true], ["restart", true]]
) {
  const outage = isKnown ? "has outlasted its record" : "began before its first value";
  scenario(`a publisher's ${end} in an outage that ${outage}`, once, async (sim) => {
    await start(sim, "hub", {}, gossip);
    const seen = await count(await start(sim, "cache", worker, gossip));
    const publisher = end === "stop"
      ? await machine(sim, "publisher", client)
      : await machine(sim, "publisher", worker, gossip);
    if (isKnown) await publisher.value.publish(blob, any, noise(1));
    await sim.run(5000);
    const cut = sim.partition([isKnown ? "publisher" : "cache"], [
      "hub",
      isKnown ? "cache" : "publisher",
    ]);
    if (isKnown) await sim.run(400_000);
    const before = seen.values + seen.gaps;
    await publisher.value.publish(blob, any, noise(1));
    await ends[end](publisher, sim);
    await sim.run(5000);
    cut[Symbol.dispose]();
    await sim.until(() => seen.values + seen.gaps > before, 90_000);
    assert.ok(seen.gaps > 0);
  });
}

scenario("a script that exits right after its publish leaves a gap", once, async (sim) => {
  const hub = await start(sim, "hub", {}, gossip);
  const all = [await count(hub), await count(await start(sim, "cache", worker, gossip))];
  const script = await machine(sim, "script", client);
  await sim.run(3000);
  await script.value.publish(blob, any, noise(1));
  sim.crash("script", { connections: "reset" });
  await sim.until(() => all.every((it) => it.values + it.gaps > 0), 10_000);
  assert.doesNotMatch(hub.health().reasons.join(), /publisher/);
});

scenario("a subscriber that was cut off during a deploy gets a gap", once, async (sim) => {
  await start(sim, "hub");
  const publisher = await machine(sim, "publisher", worker);
  const seen = await count(await start(sim, "cache", worker));
  await sim.run(3000);
  sim.partition(["cache"], ["hub", "publisher"]);
  await sim.run(5000);
  await publisher.value.publish(blob, any, noise(1));
  await publisher.stop();
  await publisher.start();
  await sim.run(20_000);
  assert.deepEqual(seen, { values: 0, gaps: 0 });
  sim.heal();
  await sim.until(() => seen.gaps > 0, 60_000);
});
