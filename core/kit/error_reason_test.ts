import assert from "node:assert/strict";
import { MycnetError } from "../kernel/errors.ts";
import { statedReason } from "./error_reason.ts";
import { CallError, decodeFailure, encodeFailure, failureOf } from "./failure.ts";

Deno.test("a reason reaches another node, whatever the message says", () => {
  const error = new MycnetError("unavailable", "busy", { details: { reason: "leave_blocked" } });
  const received = decodeFailure(encodeFailure(failureOf(error, "hidden")));
  assert.equal(statedReason(received), "leave_blocked");
});

Deno.test("an application's details are no reason, and are not passed on", () => {
  const error = new CallError("not_found", "gone", { details: { reason: "row 7 is private" } });
  assert.equal(statedReason(error), undefined);
  assert.deepEqual(failureOf(error, "hidden"), { code: "not_found", message: "gone" });
});
