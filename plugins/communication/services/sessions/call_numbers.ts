/**
 * Numbers the calls of one session type, so that owners recognise retries and can drop old results.
 *
 * A call acknowledges only the results below its client's oldest unfinished call. If that call waits,
 * the owners keep every later result, and soon refuse changes. So a node acts as several clients, and
 * new calls avoid one that is held back.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";

/** A client is held back once so many calls have finished behind one that is this old, in ms. */
const maxOvertaking = 16;
const maxWaitMs = 100;
/** Each client has an entry in the shards that it has changed. */
const maxClients = 16;

/** One series of call numbers. */
export class CallSeries {
  /** See `SessionCall.client`. */
  readonly client: string;
  /** When each unfinished call began. */
  readonly #open = new ChurnMap<number, number>();
  #last = 0;
  #acknowledged = 1;

  constructor(client: string) {
    this.client = client;
  }

  /** The lowest number of an unfinished call. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** The number of finished calls that cannot be acknowledged yet. */
  get overtaking(): number {
    return this.#last + 1 - this.#acknowledged - this.#open.size;
  }

  isHeldBack(nowMs: number): boolean {
    if (this.overtaking < maxOvertaking) return false;
    return nowMs - this.#open.get(this.#acknowledged)! >= maxWaitMs;
  }

  /** Returns the next number, which is unfinished until {@linkcode finish}. */
  begin(nowMs: number): number {
    this.#last++;
    this.#open.set(this.#last, nowMs);
    return this.#last;
  }

  /** Records that a call will not be retried. */
  finish(sequence: number): void {
    this.#open.delete(sequence);
    while (this.#acknowledged <= this.#last && !this.#open.has(this.#acknowledged)) {
      this.#acknowledged++;
    }
  }
}

/** The series of one kind of call. */
export class CallNumbers {
  readonly #newClient: () => string;
  readonly #all: CallSeries[] = [];
  #current: CallSeries | undefined;

  constructor(newClient: () => string) {
    this.#newClient = newClient;
  }

  /** Returns the series for a new call. */
  seriesAt(nowMs: number): CallSeries {
    if (this.#current === undefined || this.#current.isHeldBack(nowMs)) {
      this.#current = this.#all.find((it) => !it.isHeldBack(nowMs)) ?? this.#spareSeries();
    }
    return this.#current;
  }

  /** At the limit, the series that holds the fewest results takes the call. */
  #spareSeries(): CallSeries {
    if (this.#all.length < maxClients) this.#all.push(new CallSeries(this.#newClient()));
    return this.#all.reduce((best, it) => it.overtaking < best.overtaking ? it : best);
  }
}
