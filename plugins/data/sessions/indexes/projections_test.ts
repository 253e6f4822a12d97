import assert from "node:assert/strict";
import { decode, encode } from "@mycnet/protocols/codec";
import { fromStoredProjection, type StoredProjection, toStoredProjection } from "./projections.ts";

Deno.test("each state of a projection is stored with the bytes of release 6", () => {
  const passes = [
    { position: undefined, repeats: false, isSuspect: false },
    { position: '"a"', repeats: false, isSuspect: false },
    { position: '"a"', repeats: true, isSuspect: false },
    { position: '"a"', repeats: false, isSuspect: true },
    { position: '"a"', repeats: true, isSuspect: true },
  ];
  const phases = {
    filling: { isFilled: false, hasClaimed: false },
    filled: { isFilled: true, hasClaimed: false },
    claimed: { isFilled: true, hasClaimed: true },
  };
  for (const pass of passes) {
    for (const [phase, flags] of Object.entries(phases)) {
      const bytes = encode({
        id: 1,
        stateVersion: 2,
        defaulted: [],
        unchangedSince: undefined,
        source: { node: "n", code: "c" },
        ...pass,
        hasConverted: true,
        ...flags,
        confirmedRound: "r",
        counterexample: undefined,
      });
      const projection = fromStoredProjection(decode(bytes) as StoredProjection);
      assert.equal(projection.phase, phase);
      assert.deepEqual(encode(toStoredProjection(projection)), bytes);
    }
  }
});
