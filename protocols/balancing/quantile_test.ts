import assert from "node:assert/strict";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { LatencyQuantile } from "./mod.ts";

Deno.test("about 95 % of answers take no longer than is usual, whatever they take, also after a change", () => {
  const random = seeded(1);
  const usual = new LatencyQuantile();
  for (const mean of [10, 200, 1]) {
    const took = () => -mean * Math.log(1 - random());
    for (let i = 0; i < 3000; i++) usual.record(took());
    let longer = 0;
    for (let i = 0; i < 10_000; i++) {
      const ms = took();
      if (ms > usual.ms!) longer++;
      usual.record(ms);
    }
    assert.ok(longer > 300 && longer < 700, `${longer} of 10,000 at ${mean} ms`);
  }
});

Deno.test("of a few answers nothing is concluded", () => {
  const usual = new LatencyQuantile();
  for (let i = 0; i < 19; i++) usual.record(5);
  assert.equal(usual.ms, undefined);
  usual.record(7);
  assert.equal(usual.ms, 7);
});
