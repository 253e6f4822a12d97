import assert from "node:assert/strict";
import type { PeerInfo, PeerLink } from "../../../../core/mod.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { ClockMonitor } from "./clock_monitor.ts";

/** A node with three peers, whose clocks are right. */
function node(skewMs: number) {
  const fake = fakeHost();
  const state = { skewMs, answering: "abc", isLinked: true };
  const host = Object.assign(fake, { wallTime: () => fake.now() + state.skewMs });
  const peers = [..."abc"].map((id) => ({ id, type: "sclerotia", state: "alive" }) as PeerInfo);
  const monitor = new ClockMonitor({
    host,
    self: "w",
    isFullNode: false,
    peers: { list: () => peers, link: () => state.isLinked ? {} as PeerLink : undefined },
    isJoining: () => false,
    readClock: (id) =>
      state.answering.includes(id)
        ? Promise.resolve({ at: fake.now() })
        : Promise.reject(new Error()),
  });
  return { monitor, state };
}

Deno.test("a wrong clock stays known while its peers do not answer, until it is set", async () => {
  const { monitor, state } = node(600_000);
  for (const answering of ["abc", "a", ""]) {
    state.answering = answering;
    await monitor.tick();
    assert.equal(monitor.errorMs, 600_000);
  }
  state.skewMs = 0;
  await monitor.tick();
  assert.equal(monitor.errorMs, 0);
  assert.equal(monitor.health().status, "healthy");
});

Deno.test("a clock is uncertain but not wrong among older nodes, which do not answer", async () => {
  const { monitor, state } = node(-600_000);
  state.answering = "";
  await monitor.tick();
  assert.equal(monitor.isUncertain, true);
  assert.equal(monitor.health().status, "healthy");
});

Deno.test("a node that compared its clock while it was alone is uncertain once linked", async () => {
  const { monitor, state } = node(-600_000);
  state.isLinked = false;
  await monitor.tick();
  assert.equal(monitor.isUncertain, false);
  state.isLinked = true;
  assert.equal(monitor.isUncertain, true);
});
