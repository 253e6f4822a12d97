import assert from "node:assert/strict";
import { sessionLimits } from "../../../../core/contracts/sessions.ts";
import { KeyLocks } from "./key_locks.ts";

Deno.test("a key's lock passes on in order, and its queue is bounded", async () => {
  const locks = new KeyLocks("type");
  assert.equal(locks.acquire("a"), undefined);
  const order: number[] = [];
  const numbers = Array.from({ length: sessionLimits.queuedCalls }, (_, at) => at);
  for (const at of numbers) locks.acquire("a")!.then(() => (order.push(at), locks.release("a")));
  assert.throws(() => locks.acquire("a"), { code: "overloaded" });
  assert.equal(locks.acquire("b"), undefined);
  const idle = locks.idle();
  locks.release("b");
  locks.release("a");
  await idle;
  assert.deepEqual(order, numbers);
});
