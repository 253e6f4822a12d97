/** Calls a job's handler for one run, and enforces the job's timeout. */
import { shorten } from "@mycnet/protocols/text";
import {
  abortSafely,
  type CronContext,
  type CronRun,
  errorFields,
  handlerLog,
  type Host,
  inCleanContext,
  MycnetError,
  raceTimeout,
  retry,
  textOf,
} from "../../../core/mod.ts";
import { asStoredWork } from "../../shared/calls/stored_work.ts";
import { errorLength } from "../../shared/coordination/cron_records.ts";
import { endingMs } from "../../shared/coordination/ending.ts";
import { isShortage, shortageRetryMs } from "../../shared/node/memory_shortage.ts";

/** The same wait after each refusal. */
const backoff = { initial: shortageRetryMs, cap: shortageRetryMs, least: 1 };

/** One call of a handler. */
export interface HandlerCall {
  readonly host: Host;
  readonly job: string;
  readonly run: CronRun;
  readonly handler: (context: CronContext) => unknown;
  /** Each of them aborts the handler's signal. */
  readonly signals: readonly AbortSignal[];
  readonly timeoutMs: number | undefined;
  /** True if the handler may be called again for the same run. */
  readonly isIdempotent: boolean;
}

/** How a call ended. */
export interface HandlerOutcome {
  /** Undefined if the run succeeded. */
  readonly error: string | undefined;
  readonly timedOut: boolean;
}

/** Runs the handler. Never rejects. A handler that outlasts its timeout by 5 s is abandoned. */
export async function callHandler(call: HandlerCall): Promise<HandlerOutcome> {
  const { host, job, signals, timeoutMs } = call;
  const over = new AbortController();
  const abort = (reason: MycnetError): void =>
    abortSafely(over, reason, (error) => {
      host.log.error("A cron job's abort listener threw", { job, ...errorFields(error) });
    });
  const expired = Promise.withResolvers<void>();
  let outcome: HandlerOutcome = { error: undefined, timedOut: false };
  const timer = timeoutMs === undefined ? undefined : host.after(timeoutMs, () => {
    outcome = { error: `timed out after ${timeoutMs} ms`, timedOut: true };
    host.log.error("A job timed out", { job, timeoutMs });
    abort(new MycnetError("timeout", `the job "${job}" ${outcome.error}`));
    expired.resolve();
  });
  const work = (async () => {
    try {
      await outlastShortages(call, AbortSignal.any([...signals, over.signal]));
    } catch (thrown) {
      if (outcome.timedOut) return;
      outcome = { error: shorten(textOf(thrown), errorLength), timedOut: false };
      host.log.error("A job failed", { job, ...errorFields(thrown) });
    }
  })();
  await Promise.race([work, expired.promise]);
  timer?.[Symbol.dispose]();
  if (outcome.timedOut) {
    await raceTimeout(host, endingMs, work, () => {
      host.log.warn("A job ignored its timeout and was abandoned: later runs may overlap it", {
        job,
        remedy: "Make the handler return when its signal aborts.",
      });
    });
  }
  // A combined signal is retained until one of its sources aborts.
  abort(new MycnetError("aborted", `the run of "${job}" has ended`));
  return outcome;
}

/** Calls the handler, and an idempotent one again for as long as a node refuses it for memory. */
async function outlastShortages(call: HandlerCall, signal: AbortSignal): Promise<void> {
  const { host, job, run: { at, attempt }, handler, isIdempotent } = call;
  const log = handlerLog(host.log, { job, attempt });
  const shouldRetry = (error: unknown): boolean => isIdempotent && isShortage(error);
  let hasReadSignal = false;
  const newContext = (): CronContext => ({
    at: new Date(at),
    get signal() {
      hasReadSignal = true;
      return signal;
    },
    attempt,
    log,
  });
  await retry({ host, backoff, signal, shouldRetry }, async () => {
    const run = () => handler(newContext());
    await inCleanContext(() => asStoredWork(() => ["cron", job, at], run));
  });
  // A handler that has its signal may have returned with only a part of its work done.
  if (hasReadSignal) signal.throwIfAborted();
}
