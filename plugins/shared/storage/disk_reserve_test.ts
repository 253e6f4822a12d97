import assert from "node:assert/strict";
import { defaultReserveBytes, isNearReserve, spareBytes } from "./disk_reserve.ts";

Deno.test("the default reserve fits small disks, and leaves a large used one alone", () => {
  const reserves = [60, 300, 2000, 1e6].map((it) => defaultReserveBytes(it * 2 ** 20) / 2 ** 20);
  assert.deepEqual(reserves, [20, 64, 200, 512]);
  assert.ok(
    !isNearReserve({ freeBytes: () => 2e9, reserveBytes: () => defaultReserveBytes(2e12) }),
  );
  assert.equal(spareBytes({ freeBytes: () => undefined, reserveBytes: () => 9 }), Infinity);
});
