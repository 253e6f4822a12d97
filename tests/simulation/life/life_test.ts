/**
 * Simulates the whole life of a cluster: workloads run while an operator changes it and faults
 * strike. README.md describes the arguments, and how to add a workload or an event.
 */
import assert from "node:assert/strict";
import { allMarks, unreachedMarks } from "./marks.ts";
import { isStandardRun, plansToRun, titleOf } from "./plan.ts";
import { runLife } from "./run.ts";

for (const plan of plansToRun()) {
  Deno.test(`a cluster loses nothing in its life (${titleOf(plan)})`, () => runLife(plan));
}

// A fault can be aimed only at a moment that the lives reach.
if (isStandardRun) {
  Deno.test("the standard lives together pass every mark", () => {
    assert.ok(allMarks.length > 0);
    assert.deepEqual(unreachedMarks(), []);
  });
}
