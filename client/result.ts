/** Waits for the result of a workflow's run, with one long poll after another. */
import { backoffMs, Call, checkOptions, isTransient } from "./call.ts";
import { CallError } from "./error.ts";
import type { Gateways } from "./gateways.ts";
import type { CallOptions, ClientOptions } from "./types.ts";

/** The timeout of one poll. A host answers it within 20 s. */
const pollMs = 30_000;
const errorCodes: Readonly<Record<string, string>> = {
  failed: "run_failed",
  stuck: "run_stuck",
  cancelled: "cancelled",
};

/** Returns a run's result. Only the call's own `timeout` limits the wait, not the client's. */
export async function runResult(
  gateways: Gateways,
  id: string,
  options: ClientOptions & CallOptions,
  own: CallOptions,
): Promise<unknown> {
  checkOptions("result", own);
  const untilMs = performance.now() + Number(own.timeout ?? Infinity);
  const failure = (code: string, why: string, cause?: unknown): CallError =>
    new CallError({ code, detail: `run ${JSON.stringify(id)} ${why}` }, cause);
  let lastError: CallError | undefined;
  for (let pauses = 0; performance.now() < untilMs; pauses++) {
    const timeout = Math.min(pollMs, untilMs - performance.now());
    const answer = await new Call(gateways, "result", { ...options, timeout }, id)
      .make(null, undefined, own, pauses && backoffMs(pauses))
      .catch((error: CallError) => {
        if (!isTransient(error.problem)) throw error;
        lastError = error;
      }) as { state: string; result?: unknown } | undefined;
    if (answer === undefined) continue;
    const { state, result } = answer;
    if (state === "completed") return result;
    if (errorCodes[state]) throw failure(errorCodes[state], `is in the state "${state}"`);
    // The shortest pause remains, because a stopping host answers at once.
    pauses = 0;
  }
  throw failure("deadline_exceeded", `has not finished within ${own.timeout} ms`, lastError);
}
