/** Adds jobs to a published queue, and waits for their results. */
import { backoffMs, Call, checkOptions, defaultTimeoutMs, isTransient, randomKey } from "./call.ts";
import { CallError } from "./error.ts";
import { FirstUser } from "./first_user.ts";
import type { Gateways } from "./gateways.ts";
import { durationMs } from "./options.ts";
import type { AddedJob, CallOptions, ClientOptions, JobOptions } from "./types.ts";

/** The timeout of one request. A worker answers it within 20 s. */
const requestMs = 25_000;
/** How long an add that may have run is repeated, in ms. Its queue remembers it for 15 minutes. */
const repeatAddMs = 600_000;

/** A call about a queue. */
export interface QueueCall {
  readonly gateways: Gateways;
  /** The call's options over those of its client. */
  readonly options: ClientOptions & CallOptions;
  readonly own: CallOptions;
  readonly firstUser?: FirstUser;
  readonly callId?: string;
}

/** Adds a job. Job and call have ids, so that a request with an unknown outcome can be repeated. */
export async function addJob(call: QueueCall, input: unknown, job: JobOptions): Promise<AddedJob> {
  const request = { ...job, input, id: job.id ?? randomKey() };
  const timeout = call.options.timeout ?? defaultTimeoutMs;
  const adding = { ...call, callId: randomKey(), firstUser: new FirstUser() };
  const added = await repeat<AddedJob>(adding, "add", request, timeout, () => true);
  // Only an earlier attempt of this call can have used a random id.
  return job.id === undefined ? { ...added, duplicate: false } : added;
}

/** Returns a job's result. Only the call's own `timeout` limits the wait, not the client's. */
export async function jobResult(call: QueueCall, id: string): Promise<unknown> {
  const { state, result } = await repeat<{ state: string; result?: unknown }>(
    call,
    "result",
    { id },
    call.own.timeout ?? Infinity,
    (answer) => answer.state !== "pending",
  );
  if (state === "completed") return result;
  const code = state === "failed" ? "job_failed" : state;
  throw new CallError({ code, detail: `job ${JSON.stringify(id)} is in the state "${state}"` });
}

/** Returns the first final answer, through any transient failure. */
async function repeat<T>(
  { gateways, options, own, firstUser, callId }: QueueCall,
  method: string,
  input: { readonly id: string },
  limit: number | string,
  isFinal: (answer: T) => boolean,
): Promise<T> {
  checkOptions(method, own);
  const untilMs = performance.now() + durationMs(limit);
  let failure: CallError | undefined;
  let forgottenAt = Infinity;
  for (let pauses = 0; performance.now() < untilMs && Date.now() < forgottenAt; pauses++) {
    const sentAt = Date.now();
    const timeout = Math.min(requestMs, untilMs - performance.now());
    try {
      const call = new Call(gateways, method, { ...options, timeout, idempotencyKey: "" });
      call.firstUser = firstUser;
      call.callId = callId;
      call.sendBefore = forgottenAt;
      const answer = await call.make(input, undefined, own, pauses && backoffMs(pauses)) as T;
      if (isFinal(answer)) return answer;
      // The shortest pause remains, because a stopping worker answers at once.
      pauses = 0;
    } catch (error) {
      const { problem, cause, mayHaveRun } = error as CallError;
      failure = new CallError({ ...problem, mayHaveRun: failure?.mayHaveRun || mayHaveRun }, cause);
      if (!isTransient(problem)) throw failure;
      if (method === "add" && mayHaveRun) forgottenAt = Math.min(forgottenAt, sentAt + repeatAddMs);
    }
  }
  const detail = `${method} of job ${JSON.stringify(input.id)} timed out`;
  throw new CallError({
    code: "deadline_exceeded",
    detail,
    mayHaveRun: failure?.mayHaveRun ?? true,
  }, failure);
}
