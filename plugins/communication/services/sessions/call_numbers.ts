/**
 * Numbers the calls of one session type, so that owners recognise retries and can drop old results.
 *
 * Each call carries a cumulative acknowledgement: the number of its client's oldest unfinished
 * call. An owner keeps every result from that number on, and refuses changes once it holds too
 * many. So one slow call would block all others (head-of-line blocking).
 *
 * To avoid that, a node acts as several clients, each with its own _series_ of numbers. New calls
 * avoid a series that is blocked by a slow call.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** A series is blocked if so many calls have finished after its oldest unfinished call, ... */
const blockedResults = 16;
/** ... and that call is at least this old, in ms. */
const blockedAfterMs = 100;
/** The most series of one kind. Each takes an entry in every shard that it has changed. */
const maxClients = 16;

/** One series of call numbers. */
export class CallSeries {
  /** The id by which owners tell this series from all others in the cluster. */
  readonly client: string;
  /** When each unfinished call began. */
  readonly #unfinished = new ChurnMap<number, number>();
  #last = 0;
  #acknowledged = 1;

  constructor(client: string) {
    this.client = client;
  }

  /** The lowest number of an unfinished call. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /**
   * The number of finished calls that cannot be acknowledged yet. For example, if of the calls 1 to 9
   * only 3 and 7 are unfinished, it is 5: the calls 4, 5, 6, 8 and 9.
   */
  get unacknowledgedResults(): number {
    const unacknowledgedCalls = this.#last - this.#acknowledged + 1;
    return unacknowledgedCalls - this.#unfinished.size;
  }

  isBlocked(nowMs: number): boolean {
    if (this.unacknowledgedResults < blockedResults) return false;
    const oldestBeganMs = this.#unfinished.get(this.#acknowledged)!;
    return nowMs - oldestBeganMs >= blockedAfterMs;
  }

  /** Returns the next number, which is unfinished until {@linkcode finish}. */
  begin(nowMs: number): number {
    this.#last++;
    this.#unfinished.set(this.#last, nowMs);
    return this.#last;
  }

  /** Records that a call will not be retried. */
  finish(sequence: number): void {
    this.#unfinished.delete(sequence);
    while (this.#acknowledged <= this.#last && !this.#unfinished.has(this.#acknowledged)) {
      this.#acknowledged++;
    }
  }
}

/** The series of a session type's reads, or those of its changes. */
export class CallNumbers {
  readonly #newClient: () => string;
  readonly #all: CallSeries[] = [];
  #current: CallSeries | undefined;

  constructor(newClient: () => string) {
    this.#newClient = newClient;
  }

  /** Returns the series for a new call. */
  seriesAt(nowMs: number): CallSeries {
    if (this.#current === undefined || this.#current.isBlocked(nowMs)) {
      this.#current = this.#all.find((it) => !it.isBlocked(nowMs)) ?? this.#leastBlockedSeries();
    }
    return this.#current;
  }

  /**
   * Adds a series if the limit allows, and returns the one with the fewest unacknowledged results.
   */
  #leastBlockedSeries(): CallSeries {
    if (this.#all.length < maxClients) this.#all.push(new CallSeries(this.#newClient()));
    return this.#all.reduce((best, it) =>
      it.unacknowledgedResults < best.unacknowledgedResults ? it : best
    );
  }
}
