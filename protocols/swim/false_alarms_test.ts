import assert from "node:assert/strict";
import { FalseAlarms } from "./false_alarms.ts";
import { alive, Bench, hostOf, verdict } from "../../tests/doubles/protocols/swim.ts";

/** Returns the time from an unanswered ping to the suspicion, after these members have refuted. */
function patienceAfter(refuters: string, config = {}): number {
  const bench = new Bench({ streamFallback: false, ...config });
  bench.meet("b", "c", "d", "e", "f");
  for (const [at, name] of [...refuters].entries()) {
    bench.hear(verdict("suspect", name, "f", 1 + at));
    bench.hear(alive(name, hostOf(name), 2 + at));
  }
  bench.until("ping");
  const sentMs = bench.nowMs;
  bench.events.length = 0;
  while (!bench.events.some((it) => it.type === "suspected")) bench.run(10);
  return Math.round((bench.nowMs - sentMs) / 1000);
}

Deno.test("probes wait longer once more than two members have refuted suspicions", () => {
  assert.deepEqual(["", "bc", "bbbb", "bcd", "bcde"].map((it) => patienceAfter(it)), [
    1,
    1,
    1,
    2,
    3,
  ]);
  assert.equal(patienceAfter("bcde", { falseAlarmPeriods: 0 }), 1);
});

Deno.test("the wait is bounded, and ends 30 s after the refutations", () => {
  const alarms = new FalseAlarms(7);
  for (let id = 0; id < 1000; id++) alarms.refuted(id, id);
  assert.deepEqual([1000, 30_994, 31_000].map((ms) => alarms.extraPeriods(ms)), [7, 3, 0]);
});
