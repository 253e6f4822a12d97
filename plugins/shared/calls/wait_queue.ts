/**
 * The one rule for work that waits for capacity, be it the event loop, a link, a service's
 * `concurrency` or the limit on queries: it is refused once it has waited for half of its time.
 * Only critical work, on which locks and leases depend, may wait for all of it.
 *
 * `protocols/balancing/work_queue.ts` has the order, and the reasons for both.
 */
import { type WorkItem, WorkQueue } from "@mycnet/protocols/balancing";
import type { Priority } from "@mycnet/protocols/frame";
import { type Deadlines, defaultTimeoutMs } from "../../../core/mod.ts";

/** Work that waits. */
export interface Waiter {
  /** The node that it comes from. Callers take turns. */
  readonly caller?: string | undefined;
  /** For whom a gateway does it. A caller's clients take turns. */
  readonly client?: string | undefined;
  readonly priority?: Priority | undefined;
  /** The time until its deadline, in ms. Without one, the default timeout counts. */
  readonly leftMs: number;
  /** True for a later part of accepted work, whose refusal would waste the earlier parts. */
  readonly isContinued?: boolean | undefined;
  /** Called instead of its turn, if it has waited too long. */
  refuse(): void;
}

/** A waiter's place in the queue. Disposing of it takes the waiter out. */
export class Place<W extends Waiter> implements Disposable {
  readonly waiter: W;
  readonly item: WorkItem<Place<W>>;
  readonly #queue: WorkQueue<Place<W>>;
  readonly #deadline: Disposable;

  constructor(waiter: W, queue: WorkQueue<Place<W>>, deadlines: Deadlines) {
    const { caller = "", client, priority = "normal", isContinued } = waiter;
    this.waiter = waiter;
    this.#queue = queue;
    this.#deadline = deadlines.add(waitLimitMs(waiter), () => this.refuse());
    this.item = queue.add(this, caller, priority, client);
    if (isContinued) queue.expedite(this.item);
  }

  /** Refuses the waiter. The queue is behind then, and turns to its newest work first. */
  refuse(): void {
    this.#deadline[Symbol.dispose]();
    this.#queue.expire(this.item);
    this.waiter.refuse();
  }

  [Symbol.dispose](): void {
    this.#deadline[Symbol.dispose]();
    this.#queue.remove(this.item);
  }
}

/** Returns how long work may wait, in ms. */
export function waitLimitMs({ leftMs, priority }: Pick<Waiter, "leftMs" | "priority">): number {
  const timeMs = leftMs === Infinity ? defaultTimeoutMs : leftMs;
  return priority === "critical" ? timeMs : timeMs / 2;
}

/** A queue of waiters. Its user bounds its size. */
export class WaitQueue<W extends Waiter> {
  readonly #queue = new WorkQueue<Place<W>>();
  readonly #deadlines: Deadlines;

  constructor(deadlines: Deadlines) {
    this.#deadlines = deadlines;
  }

  get size(): number {
    return this.#queue.size;
  }

  add(waiter: W): Place<W> {
    return new Place(waiter, this.#queue, this.#deadlines);
  }

  /** Takes out the waiter whose turn has come, among those that pass `test`. */
  next(test?: (waiter: W) => boolean): Place<W> | undefined {
    const place = this.#queue.next(test && ((it) => test(it.waiter)))?.work;
    place?.[Symbol.dispose]();
    return place;
  }

  /** Charges a waiter's priority, caller and client for its turn. By default all turns are equal. */
  took({ item }: Place<W>, ms: number = 1): void {
    this.#queue.took(item, ms);
  }

  /** Refuses a caller's least important waiter for a more urgent one. False if it has none. */
  makeRoom(caller: string, priority: Priority): boolean {
    const place = this.#queue.dispensable(caller, priority)?.work;
    place?.[Symbol.dispose]();
    place?.waiter.refuse();
    return place !== undefined;
  }
}
