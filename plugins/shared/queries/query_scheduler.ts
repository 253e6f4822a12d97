/**
 * Runs the queries, counts and listings of a host in short steps, so that its calls go on.
 *
 * The steps of all queries together get one time slice, and then the event loop serves other work.
 * Callers get equal shares of that time. A query ends at its first step after its deadline or its
 * cancellation.
 */
import { WorkQueue } from "@mycnet/protocols/balancing";
import type { Host } from "../../../core/kernel/host.ts";
import { withoutCallContext } from "../../../core/kit/call_context.ts";
import { CallError } from "../../../core/kit/failure.ts";
import { abortedError } from "../../../core/kit/timeout.ts";
import { yieldToEventLoop } from "../network/input_budget.ts";
import { QueryAdmission, type QueryRequest, tooManyQueries } from "./query_admission.ts";

/** A slice is as long as the other work before it took, within these bounds, in ms. */
const minSliceMs = 4;
const maxSliceMs = 10;

/**
 * Runs synchronous work in its turn. Anything may have changed by then.
 * @param laterMs an estimate of what the work leaves to promises, which cannot be measured.
 * @throws if the query is no longer wanted.
 */
export type QueryStep = <T>(work: () => T, laterMs?: number) => Promise<Awaited<T>>;

/** Runs the work of one request as a query of some kind. See `QueryScheduler.run`. */
export type RunQuery = <T>(kind: string, query: (step: QueryStep) => Promise<T>) => Promise<T>;

/** The queries of all types on one host. */
export class QueryScheduler {
  readonly #host: Host;
  readonly #admission: QueryAdmission;
  /** Each returns its cost in ms. The admitted queries bound their number. */
  readonly #steps = new WorkQueue<() => number>();
  #sliceLeftMs = minSliceMs;
  #isWorking = false;

  constructor(host: Host) {
    this.#host = host;
    this.#admission = new QueryAdmission(host);
  }

  /** Admits a query, and runs it. @throws `overloaded`, `aborted`; `unavailable` at its deadline. */
  run<T>(request: QueryRequest, query: (step: QueryStep) => Promise<T>): Promise<T> {
    const host = this.#host;
    const { caller, client = "", kind, priority = "normal", timeoutMs, signal } = request;
    const untilMs = host.now() + timeoutMs;
    const line = `${client} ${kind}`;
    let queuedMs = 0;
    const checkWanted = (nowMs: number): void => {
      if (nowMs < untilMs && !signal?.aborted) return;
      // A caller cancels at its own deadline, so the wait tells whether overload is the cause.
      if (queuedMs > timeoutMs / 4) throw tooManyQueries(request, "did not finish in time");
      if (signal?.aborted) throw abortedError(signal);
      throw new CallError("unavailable", `the query did not finish within ${timeoutMs} ms`);
    };
    return this.#admission.run(request, (admitted) =>
      query(<R>(work: () => R, laterMs = 0) => {
        const result = Promise.withResolvers<Awaited<R>>();
        const askedMs = host.now();
        const runStep = (): number => {
          const sinceMs = host.now();
          queuedMs += sinceMs - askedMs;
          admitted.noteProgress();
          try {
            checkWanted(sinceMs);
            result.resolve(work() as Awaited<R>);
          } catch (error) {
            result.reject(error);
          }
          return host.now() - sinceMs + laterMs;
        };
        this.#steps.add(runStep, caller, priority, line);
        if (!this.#isWorking) void withoutCallContext(() => this.#work());
        return result.promise;
      }));
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    while (this.#steps.size > 0) {
      const step = this.#steps.next()!;
      const costMs = step.work();
      this.#steps.took(step, costMs);
      this.#sliceLeftMs -= costMs;
      if (this.#sliceLeftMs > 0) continue;
      const sinceMs = this.#host.now();
      await yieldToEventLoop(this.#host);
      this.#sliceLeftMs = Math.min(maxSliceMs, Math.max(minSliceMs, this.#host.now() - sinceMs));
    }
    this.#isWorking = false;
  }
}
