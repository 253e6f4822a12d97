/**
 * Recognizes a request that an HTTP stack has sent again by itself.
 *
 * A browser does so when a connection that it has reused breaks before the answer, and its page
 * cannot prevent that. So `@mycnet/client` gives each request a random id, which a copy shares.
 */
import { CallError } from "../../../../core/mod.ts";

/** The number of ids in each of the two generations. */
const generationSize = 50_000;
const maxIdLength = 64;

/** True for a `mycnet-call-id` that names one request, rather than all attempts of a call. */
export function isRequestId(callId: string | undefined): callId is string {
  return callId !== undefined && callId.startsWith("once-") && callId.length <= maxIdLength;
}

/** The ids of the latest requests that must not run twice. */
export class ResentRequests {
  #older = new Set<string>();
  #newer = new Set<string>();

  /** Remembers a request. @throws `answer_gone` for a copy of an earlier one. */
  admit(id: string, subject: string): void {
    if (this.#newer.has(id) || this.#older.has(id)) {
      const message = `this request to ${subject} was sent again after its connection broke`;
      const remedy = "Query the outcome. With an idempotency key, a repeat gets the first answer.";
      throw new CallError("answer_gone", message, { mayHaveRun: true, remedy });
    }
    if (this.#newer.size === generationSize) {
      this.#older = this.#newer;
      this.#newer = new Set();
    }
    this.#newer.add(id);
  }
}
