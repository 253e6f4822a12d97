/**
 * The loop that reopens a broken stream. The gateway's first event says whether that is safe:
 * `position` for a subscription, and `resumable` for an endless, idempotent stream of a service.
 */
import { backoffMs, type Call, isTransient, StreamAnswer } from "./call.ts";
import { CallError } from "./error.ts";
import type { CallOptions, Problem, SessionEvent } from "./types.ts";

/** A stream that breaks sooner than this does not reset the backoff, in ms. */
const stableMs = 1000;
/** How many 401s in a row end a stream. The token's refresh may be under way at the first ones. */
const maxRefusals = 3;

/** One stream, over as many connections as it takes. */
export class ResumingStream implements AsyncIterableIterator<unknown> {
  readonly #options: CallOptions;
  readonly #items: AsyncGenerator<unknown, void>;
  #call: Call;
  /** The sequence number after which a subscription resumes. */
  #after: number | undefined;
  /** When the gateway accepted the present connection. */
  #openedAtMs: number | undefined;
  #isResumable = false;
  #awaitsFirstItem = true;
  #isLeft = false;
  #failures = 0;
  #refusals = 0;

  /** @param open returns the answer to `call`. */
  constructor(call: Call, open: () => Promise<unknown>, options: CallOptions) {
    call.isStream = true;
    this.#call = call;
    this.#options = options;
    this.#items = this.#resume(open);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<unknown>> {
    return this.#items.next();
  }

  /** Ends the stream at once. A plain generator would notice only at its next item. */
  return(): Promise<IteratorResult<unknown>> {
    this.#isLeft = true;
    this.#call.cancel();
    return this.#items.return();
  }

  async *#resume(open: () => Promise<unknown>): AsyncGenerator<unknown, void> {
    let answer = open();
    while (true) {
      try {
        const result = await answer;
        // Untyped code may also loop over a single result that is a list.
        yield* result instanceof StreamAnswer ? this.#read(result) : result as unknown[];
        return;
      } catch (error) {
        this.#call.cancel();
        if (this.#isLeft) return;
        if (!(error instanceof CallError)) throw error;
        this.#countFailure(error.problem);
        if (this.#isFinal(error.problem)) throw error;
        const input = this.#after === undefined ? this.#call.sentInput() : { after: this.#after };
        const pauseMs = (error.problem.retryAfterMs ?? 0) + backoffMs(this.#failures);
        this.#openedAtMs = undefined;
        this.#awaitsFirstItem = false;
        this.#call = this.#call.reopening();
        this.#options.onStatus?.("reconnecting", error);
        answer = this.#call.make(input, undefined, {}, pauseMs);
      }
    }
  }

  async *#read({ events }: StreamAnswer): AsyncGenerator<unknown, void> {
    this.#openedAtMs = performance.now();
    this.#options.onStatus?.("live");
    for await (const [name, value] of events) {
      if (name === "resumable" || name === "position") this.#isResumable = true;
      if (name !== "position" && name !== "item") continue;
      this.#awaitsFirstItem = false;
      this.#refusals = 0;
      if (name === "position") {
        this.#after = value as number;
        continue;
      }
      if (this.#after !== undefined) this.#after = (value as SessionEvent<unknown>).sequence;
      yield value;
    }
  }

  #countFailure({ code }: Problem): void {
    if (performance.now() - (this.#openedAtMs ?? Infinity) >= stableMs) {
      this.#failures = 0;
      this.#refusals = 0;
    }
    this.#failures++;
    if (code === "unauthenticated") this.#refusals++;
  }

  #isFinal(problem: Problem): boolean {
    if (!this.#isResumable || this.#options.resume === false) return true;
    if (problem.reason === "authorize_undecided") return false;
    switch (problem.code) {
      case "unauthenticated":
        return this.#refusals >= maxRefusals;
      case "deadline_exceeded":
        return this.#awaitsFirstItem;
      case "internal":
        // Before it is accepted, that is a check that could not be made, not a refusal.
        return this.#openedAtMs !== undefined;
      case "unavailable":
        return false; // Also a proxy's page, whatever its status.
      default:
        return !isTransient(problem);
    }
  }
}
