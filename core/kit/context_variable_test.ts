import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { contextVariable } from "./context_variable.ts";

Deno.test("a context variable follows timers and snapshots, beside AsyncLocalStorage", async () => {
  const variable = contextVariable();
  const storage = new AsyncLocalStorage();
  const read = () => [variable.getStore(), storage.getStore()];
  const inTimer = () => new Promise((resolve) => setTimeout(() => resolve(read())));
  const results = await Promise.all([
    variable.run(1, inTimer),
    variable.run(2, () => storage.run("a", inTimer)),
    storage.run("b", () => variable.run(3, inTimer)),
    variable.run(4, () => AsyncLocalStorage.snapshot())(read),
  ]);
  assert.deepEqual(results, [[1, undefined], [2, "a"], [3, "b"], [4, undefined]]);
  assert.deepEqual(read(), [undefined, undefined]);
  assert(!(variable instanceof AsyncLocalStorage), "this Deno takes the slow way");
});
