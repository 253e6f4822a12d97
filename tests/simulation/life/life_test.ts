/**
 * Simulates the whole life of a cluster: workloads run while an operator changes it and faults
 * strike. CONTRIBUTING.md describes the arguments, and how to add a workload or an event.
 */
import { plansToRun, titleOf } from "./plan.ts";
import { runLife } from "./run.ts";

for (const plan of plansToRun()) {
  Deno.test(`a cluster loses nothing in its life (${titleOf(plan)})`, () => runLife(plan));
}
