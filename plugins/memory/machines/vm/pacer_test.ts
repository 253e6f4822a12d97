import assert from "node:assert/strict";
import { Pacer } from "./pacer.ts";

/** Takes 50 checkpoints. Returns how long the guest ran before the last. */
function settle(pacer: Pacer, due: "earliestMs" | "latestMs", pagesPerMs = 0, pauseMs = 3): number {
  let resumedAtMs = 0;
  let ranMs = 0;
  for (let count = 0; count < 50; count++) {
    ranMs = pacer[due] - resumedAtMs;
    resumedAtMs = pacer[due] + pauseMs;
    pacer.taken(pagesPerMs * ranMs, pacer[due], resumedAtMs);
  }
  return Math.round(ranMs);
}

const onDemand = () => new Pacer({ interval: 25, onDemand: true }, 0);

Deno.test("an idle guest is paused once a second, and its first replies wait for no interval", () => {
  const pacer = onDemand();
  assert.equal(settle(pacer, "latestMs"), 1000);
  let nowMs = pacer.latestMs - 500;
  for (let reply = 0; reply < 4; reply++, nowMs += 2) {
    assert.ok(pacer.earliestMs <= nowMs);
    pacer.taken(1, nowMs, nowMs);
    assert.equal(pacer.earliestMs, nowMs + 2);
  }
});

Deno.test("long pauses of an idle guest are rarer, so that its clock keeps time", () => {
  assert.equal(settle(onDemand(), "latestMs", 0, 20), 2000);
  assert.equal(settle(onDemand(), "latestMs", 0, 500), 3000);
});

Deno.test("a guest with constant output runs for the interval between pauses", () => {
  assert.equal(settle(onDemand(), "earliestMs"), 25);
});

Deno.test("a silent guest that writes much memory keeps its checkpoints small", () => {
  assert.ok(settle(onDemand(), "latestMs", 10) < 160);
  assert.equal(settle(onDemand(), "latestMs", 1000), 25);
});

Deno.test("an explicit interval holds with and without output", () => {
  for (const due of ["earliestMs", "latestMs"] as const) {
    assert.equal(settle(new Pacer({ interval: 3000, onDemand: false }, 0), due), 3000);
  }
});
