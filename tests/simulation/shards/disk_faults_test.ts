// One damaged disk loses nothing that was acknowledged, and the cluster heals by itself.
import assert from "node:assert/strict";
import { ShardCopy } from "@mycnet/protocols/replication";
import { simulate } from "../../../simulation.ts";
import { diskFaults, options, upgradeFaults } from "./disk_faults.ts";
import { extendedScenario } from "../harness.ts";

extendedScenario(
  "one damaged disk loses nothing, and all heals",
  { ...options, seeds: 10 },
  diskFaults,
);
extendedScenario(
  "faults around a conversion lose nothing",
  { ...options, seeds: 10 },
  upgradeFaults,
);

/** A seed that shows the planted fault. After a change to the runtime, a later one may be needed. */
const firstSeed = 114;

Deno.test("the check catches a copy that truncates its journal and carries on", async () => {
  const original = Object.getOwnPropertyDescriptor(ShardCopy.prototype, "isVerified")!;
  Object.defineProperty(ShardCopy.prototype, "isVerified", { get: () => true });
  try {
    let seed = firstSeed;
    await assert.rejects(async () => {
      for (; seed < firstSeed + 100; seed++) {
        await simulate({ ...options, seed }, (sim) => diskFaults(sim, ["shard journal"], {}));
      }
    }, /was lost|half applied/);
    if (seed !== firstSeed) console.log(`Set firstSeed to ${seed} to save time.`);
  } finally {
    Object.defineProperty(ShardCopy.prototype, "isVerified", original);
  }
});
