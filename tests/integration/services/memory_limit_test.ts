// A real process whose handlers fill its memory refuses calls below its limit, and recovers.
import assert from "node:assert/strict";
import { rootPath, startDeno } from "../../harness/processes.ts";
import type { Outcome } from "./memory_limit_program.ts";

Deno.test("a node refuses calls before its memory limit, and recovers by itself", async () => {
  const program = `${rootPath}tests/integration/services/memory_limit_program.ts`;
  await using child = startDeno(["run", "--allow-all", program], { patienceMs: 300_000 });
  const outcome = await child.event<Outcome>("recovered");
  assert.equal(outcome.code, "overloaded");
  assert.match(outcome.reason, /short of memory/);
  assert.ok(outcome.peakBytes <= outcome.limitBytes, JSON.stringify(outcome));
});
