/** Waits for a run's result or for its reply to a signal, with one long poll after another. */
import { backoffMs, Call, checkOptions, defaultTimeoutMs, isTransient } from "./call.ts";
import { CallError } from "./error.ts";
import type { Gateways } from "./gateways.ts";
import { durationMs } from "./options.ts";
import type { CallOptions, ClientOptions } from "./types.ts";

/** The timeout of one poll. A host answers it within 20 s. */
const pollMs = 30_000;
/** The states that end a wait with an error. */
const errorCodes: Readonly<Record<string, string>> = {
  failed: "run_failed",
  stuck: "run_stuck",
  cancelled: "cancelled",
  refused: "signal_refused",
  unanswered: "conflict",
};

/** A call about one run. */
export interface RunCall {
  readonly gateways: Gateways;
  readonly id: string;
  /** The call's options over those of its client. */
  readonly options: ClientOptions & CallOptions;
  readonly own: CallOptions;
}

/** The answer to a poll. */
interface Answer {
  readonly state: string;
  readonly result?: unknown;
  readonly value?: unknown;
  readonly reason?: string;
}

/** Returns a run's result. Only the call's own `timeout` limits the wait, not the client's. */
export async function runResult(call: RunCall): Promise<unknown> {
  checkOptions("result", call.own);
  const untilMs = performance.now() + durationMs(call.own.timeout ?? Infinity);
  const { state, result } = await poll(call, "result", null, untilMs);
  if (state === "completed") return result;
  throw failure(call, errorCodes[state], `is in the state "${state}"`);
}

/** Sends a signal with `send`, and returns the reply. The timeout is for both together. */
export async function runReply(
  call: RunCall,
  name: string,
  send: () => Promise<unknown>,
): Promise<unknown> {
  const untilMs = performance.now() + durationMs(call.options.timeout ?? defaultTimeoutMs);
  const { state, value, reason } = await poll(call, "reply", await send(), untilMs);
  if (state === "replied") return value;
  if (state !== "refused") {
    throw failure(call, errorCodes[state], `has ended without a reply to "${name}"`);
  }
  throw failure(call, errorCodes[state], `has refused "${name}": ${reason}`, { reason });
}

/** Returns the first final answer, through any transient failure. */
async function poll(
  call: RunCall,
  method: string,
  input: unknown,
  untilMs: number,
): Promise<Answer> {
  const { gateways, id, options, own } = call;
  let lastError: CallError | undefined;
  for (let pauses = 0; performance.now() < untilMs; pauses++) {
    const timeout = Math.min(pollMs, untilMs - performance.now());
    // The key belongs to the signal. A poll must not get a stored answer.
    const pollOptions = { ...options, timeout, idempotencyKey: "" };
    const answer = await new Call(gateways, method, pollOptions, id)
      .make(input, undefined, own, pauses && backoffMs(pauses))
      .catch(({ problem, cause }: CallError) => {
        // The signal is stored, whatever becomes of a poll for its reply.
        lastError = new CallError(input ? { ...problem, mayHaveRun: true } : problem, cause);
        if (!isTransient(problem)) throw lastError;
      }) as Answer | undefined;
    if (answer === undefined) continue;
    if (/^(completed|replied)$/.test(answer.state) || errorCodes[answer.state]) return answer;
    // The shortest pause remains, because a stopping host answers at once.
    pauses = 0;
  }
  throw failure(call, "deadline_exceeded", `gave no ${method} in time`, undefined, lastError);
}

function failure(
  { id }: RunCall,
  code: string,
  why: string,
  data?: unknown,
  cause?: unknown,
): CallError {
  return new CallError({ code, detail: `run ${JSON.stringify(id)} ${why}`, data }, cause);
}
