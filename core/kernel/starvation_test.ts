import assert from "node:assert/strict";
import { maxSlowdown, StarvationMeter } from "./starvation.ts";

/** Returns a meter after one late timer in each of so many seconds. */
function meterAfter(seconds: number, lateMs: number, cpuMsPerSecond: number): StarvationMeter {
  let cpuMs = 0;
  const meter = new StarvationMeter(() => cpuMs);
  for (let second = 1; second <= seconds; second++) {
    cpuMs += cpuMsPerSecond;
    meter.timerFired(lateMs, 1000 * second);
  }
  return meter;
}

Deno.test("repeated waits for the CPU raise the slowdown to its limit, and it then wears off", () => {
  assert.equal(meterAfter(3, 200, 10).slowdown(3000), 1);
  assert.equal(meterAfter(5, 200, 10).slowdown(5000), 3);
  const meter = meterAfter(100, 200, 10);
  assert.equal(meter.slowdown(100_000), maxSlowdown);
  assert.equal(meter.slowdown(130_000), 1);
});

Deno.test("a process that is late through its own work is not starved", () => {
  assert.equal(meterAfter(20, 200, 900).slowdown(20_000), 1);
});

Deno.test("one long pause has no effect, however many timers report it, but a second has", () => {
  const meter = new StarvationMeter(() => 0);
  for (let at = 0; at < 100; at++) meter.timerFired(60_000, 60_000 + at);
  assert.equal(meter.slowdown(60_100), 1);
  meter.timerFired(20_000, 81_000);
  assert.equal(meter.slowdown(81_000), 4);
});
