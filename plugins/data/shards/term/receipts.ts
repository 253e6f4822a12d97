/**
 * Makes retries safe. A receipt is a call's result, stored in the same log entry as its changes. A
 * retry of the call gets that result instead of running again.
 */
import type { Receipt } from "@mycnet/protocols/sessions";
import { type SessionCallContext, sessionLimits } from "../../../../core/mod.ts";
import { checkLimit } from "../rows/limits.ts";

/** How long a result is kept beyond its call's deadline, to allow for clock skew, in ms. */
const graceMs = 10_000;
/** The longest time for which an unacknowledged result is kept, in ms. */
const maxRetentionMs = 60 * 60_000;

/** Returns the receipt by which a retry of a call gets its result. See `Receipt.stateOf`. */
export function receiptOf(
  context: SessionCallContext,
  result: Uint8Array,
  time: number,
  stateOf?: string,
): Receipt {
  const { client, sequence, acknowledged } = context.sessionCall;
  checkLimit("the result", result.length, sessionLimits.resultBytes, "bytes");
  const expires = time + Math.ceil(Math.min(context.deadline(), maxRetentionMs)) + graceMs;
  return { client, sequence, acknowledged, expires, result, stateOf };
}
