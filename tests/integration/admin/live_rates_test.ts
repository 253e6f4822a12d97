import assert from "node:assert/strict";
import { buildClusterView } from "../../../plugins/operations/admin/views/cluster_view.ts";
import { maxListed } from "../../../plugins/operations/admin/views/limits.ts";
import type { Digest } from "../../../plugins/operations/admin/views/wire.ts";

/** The call and error rates of `a/m` between two digests, one second apart, with these counters. */
function rates(before: Record<string, number> | undefined, calls: number) {
  const digest = (at: number, counters: Record<string, number>) => {
    const methods = Object.entries(counters)
      .map(([method, calls]) => ({ service: "a", method, calls, errors: calls }));
    const rest = { processorMs: 0, failing: [], links: [], hyphae: [], misses: [], tables: [] };
    return { at, methods, ...rest } as unknown as Digest;
  };
  const answers = { earlier: before && digest(1000, before), latest: digest(2000, { m: calls }) };
  const { nodes } = buildClusterView(
    [{ id: "n", type: "sclerotia", state: "alive", addresses: [] } as never],
    new Map([["n", answers]]),
  );
  const [{ callRate, errorRate }] = nodes[0].own!.methods;
  return [callRate, errorRate];
}

Deno.test("live rates count the first calls of a method, also after a counter reset", () => {
  assert.deepEqual(rates({ m: 100 }, 130), [30, 30]);
  assert.deepEqual(rates({}, 500), [500, 500]);
  assert.deepEqual(rates({ m: 100 }, 7), [7, 7]);
});

Deno.test("a counter with an unknown earlier value causes no spike", () => {
  assert.deepEqual(rates(undefined, 1e6), [0, 0]);
  const full = Object.fromEntries(Array.from({ length: maxListed }, (_, i) => [`other${i}`, 1]));
  assert.deepEqual(rates(full, 1e6), [0, 0]);
});
