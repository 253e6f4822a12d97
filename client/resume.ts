/**
 * The loop that reopens a broken stream. The gateway's first event says whether that is safe:
 * `position` for a subscription, and `resumable` for an endless, idempotent stream of a service.
 */
import { backoffMs, type Call, isTransient, StreamAnswer } from "./call.ts";
import { CallError } from "./error.ts";
import type { CallOptions, Problem, SessionEvent } from "./types.ts";

/** A stream that breaks sooner than this does not reset the backoff, in ms. */
const stableMs = 1000;
/** How long a stream outlasts 401s, in ms. The token's refresh may be under way. */
const refreshMs = 20_000;
const gapReason = "events_missed";

/** Reports missed events to the caller's `onGap`. @throws `not_found` if it has none. */
export async function reportGap({ onGap }: CallOptions): Promise<void> {
  const detail = "the subscription has missed events; read the state again, or pass onGap";
  if (!onGap) throw new CallError({ code: "not_found", reason: gapReason, detail, status: 404 });
  await onGap();
}

/** One stream, over as many connections as it takes. */
export class ResumingStream implements AsyncIterableIterator<unknown> {
  readonly #options: CallOptions;
  readonly #items: AsyncGenerator<unknown, void>;
  readonly #startsWithItem: boolean;
  #call: Call;
  /** The sequence number after which a subscription resumes. */
  #after: number | undefined;
  /** When the gateway accepted the present connection. */
  #openedAtMs: number | undefined;
  #isResumable = false;
  #awaitsFirstItem = true;
  #isLeft = false;
  #failures = 0;
  #pauseMs = 0;
  /** The pauses since the first of a row of 401s. A clock would count a device's sleep too. */
  #refusedMs = 0;

  /**
   * @param open returns the answer to `call`.
   * @param startsWithItem true if each connection is live only from its first item on.
   */
  constructor(
    call: Call,
    open: () => Promise<unknown>,
    options: CallOptions,
    startsWithItem = false,
  ) {
    this.#startsWithItem = startsWithItem;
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
    let input: unknown;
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
        const pauseMs = this.#countFailure(error.problem);
        input = this.#after === undefined
          ? input ?? this.#call.sentInput()
          : { after: this.#after };
        if (error.problem.reason === gapReason && this.#options.onGap) {
          await reportGap(this.#options);
          if (this.#isLeft) return;
          // It goes on with the oldest event that is kept.
          input = { after: 0 };
          this.#after = undefined;
          this.#isResumable = true;
          this.#call = this.#call.reopening();
        } else this.#call = this.#nextCall(error);
        this.#openedAtMs = undefined;
        this.#options.onStatus?.("reconnecting", error);
        answer = this.#call.make(input, undefined, {}, pauseMs);
      }
    }
  }

  /** @throws the error, if it is final. */
  #nextCall(error: CallError): Call {
    if (this.#refusedMs > refreshMs || error.code === "aborted") throw error;
    if (this.#isResumable && !this.#isFinal(error.problem)) {
      this.#awaitsFirstItem = false;
      return this.#call.reopening();
    }
    const next = this.#isResumable ? undefined : this.#call.continuation();
    if (!next) throw error;
    return next;
  }

  async *#read({ events }: StreamAnswer): AsyncGenerator<unknown, void> {
    this.#openedAtMs = performance.now();
    let isLive = !this.#startsWithItem;
    if (isLive) this.#options.onStatus?.("live");
    for await (const [name, value] of events) {
      if (name === "resumable" || name === "position") this.#isResumable = true;
      if (name !== "position" && name !== "item") continue;
      if (!isLive) this.#options.onStatus?.("live");
      isLive = true;
      this.#awaitsFirstItem = false;
      this.#refusedMs = 0;
      if (name === "position") {
        // After 0, a session sends what it has kept. It starts later only if that is not all.
        if (this.#after === 0 && value !== 0) await reportGap(this.#options);
        this.#after = value as number;
        continue;
      }
      if (this.#after !== undefined) this.#after = (value as SessionEvent<unknown>).sequence;
      yield value;
    }
  }

  /** Returns the pause before the next attempt, in ms. */
  #countFailure({ code, retryAfterMs = 0 }: Problem): number {
    if (performance.now() - (this.#openedAtMs ?? Infinity) >= stableMs) {
      this.#failures = 0;
      this.#refusedMs = 0;
    }
    this.#failures++;
    const isRefused = code === "unauthenticated";
    // The first refusal starts the count, and each further one adds the pause before it.
    this.#refusedMs = isRefused ? this.#refusedMs + (this.#refusedMs ? this.#pauseMs : 1) : 0;
    this.#pauseMs = retryAfterMs + backoffMs(this.#failures);
    return this.#pauseMs;
  }

  #isFinal(problem: Problem): boolean {
    if (this.#options.resume === false) return true;
    if (problem.reason === "authorize_undecided" || problem.reason === "proxy") return false;
    switch (problem.code) {
      case "unauthenticated":
      case "unavailable":
        return false;
      case "deadline_exceeded":
        return this.#awaitsFirstItem;
      case "internal":
        // Before it is accepted, that is a check that could not be made, not a refusal.
        return this.#openedAtMs !== undefined;
      default:
        return !isTransient(problem);
    }
  }
}
