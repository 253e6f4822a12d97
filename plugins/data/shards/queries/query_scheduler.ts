/**
 * Runs the queries, counts and listings of a host in short steps, so that they do not block its
 * calls.
 *
 * Each step first checks the query's deadline and cancellation.
 */
import { abortedError, CallError, type Host } from "../../../../core/mod.ts";
import { TimeSlicer } from "../../../shared/node/time_slicer.ts";
import {
  type AdmittedQuery,
  QueryAdmission,
  type QueryRequest,
  tooManyQueries,
} from "./query_admission.ts";

/**
 * Runs synchronous work in its turn. Anything may have changed by then.
 * @param laterMs see `TimeSlicer.run`.
 * @throws if the query is no longer wanted.
 */
export type QueryStep = <T>(work: () => T, laterMs?: number) => Promise<Awaited<T>>;

/** Runs the work of one request as a query of some kind. See `QueryScheduler.run`. */
export type RunQuery = <T>(kind: string, query: (step: QueryStep) => Promise<T>) => Promise<T>;

/** The queries of all types on one host. */
export class QueryScheduler implements Disposable {
  readonly #host: Host;
  readonly #admission: QueryAdmission;
  readonly #slicer: TimeSlicer;

  constructor(host: Host) {
    this.#host = host;
    this.#slicer = new TimeSlicer(host);
    this.#admission = new QueryAdmission(host);
  }

  [Symbol.dispose](): void {
    this.#admission[Symbol.dispose]();
  }

  /**
   * Admits a query, and runs it.
   * @param slot set if this node has admitted it already, as its caller.
   * @throws `overloaded`, `aborted`; `unavailable` at its deadline.
   */
  run<T>(
    request: QueryRequest,
    query: (step: QueryStep) => Promise<T>,
    slot?: AdmittedQuery,
  ): Promise<T> {
    const host = this.#host;
    const { caller, client = "", kind, priority, timeoutMs, signal } = request;
    const untilMs = host.now() + timeoutMs;
    // Each kind has its own share, so a client's page does not wait behind that client's counts.
    const share = { caller, client: `${client} ${kind}`, priority };
    let queuedMs = 0;
    const checkWanted = (nowMs: number): void => {
      if (nowMs < untilMs && !signal?.aborted) return;
      // A caller cancels at its own deadline. Only the time spent in the queue reveals overload.
      if (queuedMs > timeoutMs / 4) throw tooManyQueries(request, "did not finish in time");
      if (signal?.aborted) throw abortedError(signal);
      throw new CallError("unavailable", `the query did not finish within ${timeoutMs} ms`);
    };
    const start = (admitted: AdmittedQuery): Promise<T> =>
      query((work, laterMs) => {
        const askedMs = host.now();
        return this.#slicer.run(share, () => {
          const nowMs = host.now();
          queuedMs += nowMs - askedMs;
          admitted.noteProgress();
          checkWanted(nowMs);
          return work();
        }, laterMs);
      });
    return slot ? start(slot) : this.#admission.run(request, start);
  }
}
