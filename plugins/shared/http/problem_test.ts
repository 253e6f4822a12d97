import assert from "node:assert/strict";
import { CallError } from "../../../core/kit/failure.ts";
import { noRoute, problemOf, problemResponse } from "./problem.ts";

Deno.test("who asked too often is told when to come again, in seconds and to the millisecond", () => {
  const retryAfter = (details?: unknown) => {
    const problem = problemOf(new CallError("rate_limited", "too often", { details }));
    const response = problemResponse(problem);
    return [response.status, response.headers.get("retry-after"), problem.retryAfterMs];
  };
  assert.deepEqual(retryAfter({ retryAfterMs: 2400 }), [429, "3", 2400]);
  assert.deepEqual(retryAfter({ retryAfterMs: "soon" }), [429, "1", undefined]);
  assert.deepEqual(retryAfter(), [429, "1", undefined]);
});

Deno.test("a problem states the runtime's reason, but not an application's", async () => {
  const reasonOf = (reason: string) =>
    problemOf(new CallError("unavailable", "no", { details: { reason } })).reason;
  assert.equal(reasonOf("leave_blocked"), "leave_blocked");
  assert.equal(reasonOf("row 7 is private"), undefined);
  assert.equal((await noRoute("/x").json()).reason, "no_route");
});
