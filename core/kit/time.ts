/**
 * Cheap timing over a host: a cached clock, a lazy timer, backoff, repetition and a deadline queue.
 */
import { MycnetError } from "../kernel/errors.ts";
import { errorFields, type Host, slackFor, type Timer } from "../kernel/host.ts";

/** The timeout of a call or request that sets none, in ms. */
export const defaultTimeoutMs = 5000;

/**
 * A clock that is read once per event loop turn.
 *
 * Reading the clock costs 90 ns (Deno 2.9), which matters for a call of 2 µs. The value does not
 * change within a turn, so code that waits for time to pass must yield.
 */
export class CachedClock {
  readonly #host: Pick<Host, "now">;
  #nowMs: number | undefined;
  readonly #turnOver: () => void;

  /** @param over runs at the end of each turn in which the clock was read. */
  constructor(host: Pick<Host, "now">, over?: () => void) {
    this.#host = host;
    this.#turnOver = () => {
      this.#nowMs = undefined;
      over?.();
    };
  }

  /** Returns the host's monotonic time at the first reading of this turn. */
  now(): number {
    if (this.#nowMs !== undefined) return this.#nowMs;
    queueMicrotask(this.#turnOver);
    return this.#nowMs = this.#host.now();
  }
}

/**
 * A timer that runs `fire` no later than the earliest requested time, and is rarely reset.
 *
 * A link's next timeout moves later with every message, and following it would cost a timer each
 * time. So the timer is replaced only by an earlier one. `fire` may run early, and must check the
 * time.
 */
export class LazyTimer implements Disposable {
  readonly #host: Pick<Host, "now" | "after">;
  readonly #run: () => void;
  #timer: Timer | undefined;
  #armedMs = Infinity;
  #slackMs = 0;

  constructor(host: Pick<Host, "now" | "after">, fire: () => void) {
    this.#host = host;
    this.#run = () => {
      this.#timer = undefined;
      this.#armedMs = Infinity;
      fire();
    };
  }

  /**
   * Makes the timer fire by `atMs`, in monotonic time. Undefined changes nothing.
   * @param slackMs see {@linkcode Host.after}.
   */
  by(atMs: number | undefined, slackMs = 0): void {
    if (atMs === undefined || atMs >= this.#armedMs && slackMs >= this.#slackMs) return;
    this.#timer?.[Symbol.dispose]();
    this.#armedMs = Math.min(atMs, this.#armedMs);
    this.#slackMs = slackMs;
    const delayMs = Math.max(0, this.#armedMs - this.#host.now());
    this.#timer = this.#host.after(delayMs, this.#run, slackMs);
  }

  /** Cancels the timer. A later `by` sets it again. */
  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
    this.#armedMs = Infinity;
  }
}

/** The parameters of exponential backoff. */
export interface BackoffConfig {
  /** The bound of the first wait, in ms; above 0. */
  readonly initial: number;
  /** The factor by which the bound grows with each failure. Default 2. */
  readonly factor?: number;
  /** The maximum bound, in ms. */
  readonly cap: number;
  /** The minimum wait as a fraction of the bound. Default 0: full jitter. */
  readonly least?: number;
}

/**
 * Returns the wait before a retry, in ms: exponential backoff with jitter (Brooker, "Exponential
 * Backoff And Jitter", 2015). Jitter spreads out callers that lost the same node at the same time.
 * @param failures the number of consecutive failures before the last one.
 * @param random in [0, 1).
 */
export function backoffMs(
  { initial, factor = 2, cap, least = 0 }: BackoffConfig,
  failures: number,
  random: number,
): number {
  return Math.min(cap, initial * factor ** failures) * (least + (1 - least) * random);
}

/** Waits for {@linkcode backoffMs}, or until the signal aborts. Never rejects. */
export async function backOff(
  host: Pick<Host, "sleep" | "random">,
  config: BackoffConfig,
  failures: number,
  signal?: AbortSignal,
): Promise<void> {
  await host.sleep(backoffMs(config, failures, host.random()), signal).catch(() => {});
}

/** Calls `run` periodically until disposed. @param periodMs is read again for each period. */
export function repeatEvery(
  host: Pick<Host, "now" | "after">,
  periodMs: () => number,
  run: () => void,
): Disposable {
  const arm = (ms: number, lateMs: number) => {
    const delayMs = ms - Math.min(Math.floor(lateMs), slackFor(ms)); // Slack must not add up.
    const dueMs = host.now() + delayMs;
    return host.after(delayMs, () => {
      timer = arm(periodMs(), Math.max(0, host.now() - dueMs));
      run();
    }, slackFor(ms));
  };
  let timer: Timer = arm(periodMs(), 0);
  return { [Symbol.dispose]: () => timer[Symbol.dispose]() };
}

// Deadlines: many short timeouts on one host timer.
//
// A host timer costs microseconds, and an entry here a few pointers. Entries that expire within the
// same 8 ms share a bucket, which is a doubly linked ring. A heap orders the buckets, and one timer
// waits for the earliest. Cancelling never touches the timer: if it finds its bucket empty, it
// moves on. After Varghese and Lauck, "Hashed and Hierarchical Timing Wheels" (1987), with a heap
// in place of the wheel so that an idle queue causes no wake-ups.
//
// Reading the clock costs more than all of that, so a turn's new entries wait in their own ring
// until a microtask reads the clock once and puts them into buckets. Their time counts from then.
//
// A deadline never expires early. It is late by at most one bucket, plus the timer's lateness and
// the rest of the turn. The queue is unbounded: its users must bound their requests.

/** A pending deadline. Cancelling an expired or cancelled one does nothing. */
export interface Deadline extends Disposable {
  cancel(): void;
}

/** The width of a bucket in milliseconds: the most by which a deadline is late. */
const bucketMs = 8;

/** Emptied buckets that may stay in the heap before it is rebuilt without them. */
const emptyBucketsAllowed = 64;

/** An entry of a ring, and, as its sentinel, the bucket itself. */
class Entry implements Deadline {
  prev: Entry = this;
  next: Entry = this;
  bucket: Bucket | undefined;
  /** The delay, kept until the entry is put into a bucket. */
  ms = 0;
  expire: (() => void) | undefined;

  cancel(): void {
    const bucket = this.bucket;
    if (bucket === undefined) return;
    this.unlink();
    bucket.owner.cancelled(bucket);
  }

  unlink(): void {
    this.prev.next = this.next;
    this.next.prev = this.prev;
    this.prev = this.next = this;
    this.bucket = undefined;
  }

  /** Appends this entry to a bucket's ring. */
  join(bucket: Bucket): void {
    this.bucket = bucket;
    this.prev = bucket.prev;
    this.next = bucket;
    bucket.prev.next = this;
    bucket.prev = this;
  }

  [Symbol.dispose](): void {
    this.cancel();
  }
}

class Bucket extends Entry {
  /** True while in the heap: not once it is due, nor for the ring of new entries. */
  queued: boolean;

  constructor(readonly owner: BucketOwner, readonly tick: number, queued = true) {
    super();
    this.queued = queued;
  }

  get empty(): boolean {
    return this.next === this;
  }
}

interface BucketOwner {
  cancelled(bucket: Bucket): void;
}

/** A queue of deadlines over one host timer. */
export class Deadlines implements Disposable {
  readonly #host: Pick<Host, "now" | "after" | "log">;
  readonly #buckets = new Map<number, Bucket>();
  /** A binary heap of the buckets, the earliest first. */
  #heap: Bucket[] = [];
  #empty = 0;
  #size = 0;
  #closed = false;
  #timer: Timer | undefined;
  #armedTick = Infinity;
  readonly #owner: BucketOwner = {
    cancelled: (bucket) => {
      this.#size--;
      if (bucket.empty && bucket.queued) this.#emptied();
    },
  };

  /** The entries added in this turn. */
  readonly #added: Bucket = new Bucket(this.#owner, 0, false);
  #placing = false;

  constructor(host: Pick<Host, "now" | "after" | "log">) {
    this.#host = host;
  }

  /** The number of pending deadlines. */
  get size(): number {
    return this.#size;
  }

  /** The number of buckets, including empty ones. With `size`, it determines the memory use. */
  get buckets(): number {
    return this.#heap.length;
  }

  /**
   * Runs `expire` once after at least `ms`, unless cancelled. Its errors are logged.
   * @throws {MycnetError} `closed` once the queue was disposed of.
   */
  add(ms: number, expire: () => void): Deadline {
    if (this.#closed) throw new MycnetError("closed", "the deadline queue was disposed of");
    const entry = new Entry();
    entry.expire = expire;
    entry.ms = Math.max(0, ms);
    entry.join(this.#added);
    this.#size++;
    if (!this.#placing) {
      this.#placing = true;
      queueMicrotask(this.#place);
    }
    return entry;
  }

  /** Drops all deadlines without running them, and closes the queue. */
  [Symbol.dispose](): void {
    this.#closed = true;
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
    this.#armedTick = Infinity;
    for (const bucket of [this.#added, ...this.#heap]) {
      while (!bucket.empty) bucket.next.unlink();
    }
    this.#heap = [];
    this.#buckets.clear();
    this.#empty = this.#size = 0;
  }

  /** Moves this turn's entries into their buckets. */
  readonly #place = (): void => {
    this.#placing = false;
    const added = this.#added;
    if (added.empty) return;
    const now = this.#host.now();
    let earliest = Infinity;
    // Consecutive entries usually have the same delay, and so the same bucket.
    let ms = -1;
    let bucket = added;
    for (let entry = added.next, next; entry !== added; entry = next) {
      next = entry.next;
      if (entry.ms !== ms) {
        ms = entry.ms;
        const tick = Math.floor((now + ms) / bucketMs) + 1;
        bucket = this.#bucket(tick);
        earliest = Math.min(earliest, tick);
      }
      entry.join(bucket);
    }
    added.prev = added.next = added;
    if (earliest < this.#armedTick) this.#arm(earliest);
  };

  /** Returns a tick's bucket, creating it if needed. The caller must add an entry. */
  #bucket(tick: number): Bucket {
    let bucket = this.#buckets.get(tick);
    if (bucket === undefined) {
      bucket = new Bucket(this.#owner, tick);
      this.#buckets.set(tick, bucket);
      push(this.#heap, bucket);
    } else if (bucket.empty) this.#empty--;
    return bucket;
  }

  #arm(tick: number): void {
    this.#timer?.[Symbol.dispose]();
    this.#armedTick = tick;
    this.#timer = this.#host.after(tick * bucketMs - this.#host.now(), () => this.#fire());
  }

  #fire(): void {
    this.#timer = undefined;
    // Keeps entries that are added during expiry from setting the timer.
    this.#armedTick = -Infinity;
    const due = Math.floor(this.#host.now() / bucketMs);
    while (this.#heap.length > 0) {
      const bucket = this.#heap[0];
      if (!bucket.empty && bucket.tick > due) break;
      pop(this.#heap);
      this.#buckets.delete(bucket.tick);
      bucket.queued = false;
      if (bucket.empty) this.#empty--;
      else this.#expire(bucket);
    }
    this.#armedTick = Infinity;
    if (this.#heap.length > 0 && !this.#closed) this.#arm(this.#heap[0].tick);
  }

  #expire(bucket: Bucket): void {
    while (!bucket.empty && !this.#closed) {
      const entry = bucket.next;
      entry.unlink();
      this.#size--;
      try {
        entry.expire?.();
      } catch (error) {
        this.#host.log.error("A deadline handler threw.", errorFields(error));
      }
    }
  }

  #emptied(): void {
    this.#empty++;
    if (this.#empty <= emptyBucketsAllowed || this.#empty * 2 <= this.#heap.length) return;
    const heap: Bucket[] = [];
    for (const bucket of this.#heap) {
      if (bucket.empty) this.#buckets.delete(bucket.tick);
      else push(heap, bucket);
    }
    this.#heap = heap;
    this.#empty = 0;
  }
}

function push(heap: Bucket[], bucket: Bucket): void {
  let index = heap.length;
  while (index > 0) {
    const parent = (index - 1) >> 1;
    if (heap[parent].tick <= bucket.tick) break;
    heap[index] = heap[parent];
    index = parent;
  }
  heap[index] = bucket;
}

function pop(heap: Bucket[]): void {
  const last = heap.pop()!;
  if (heap.length === 0) return;
  let index = 0;
  for (;;) {
    let child = index * 2 + 1;
    if (child >= heap.length) break;
    if (child + 1 < heap.length && heap[child + 1].tick < heap[child].tick) child++;
    if (heap[child].tick >= last.tick) break;
    heap[index] = heap[child];
    index = child;
  }
  heap[index] = last;
}
