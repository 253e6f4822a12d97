/**
 * Virtual time, for whole nodes or for 10,000 bare protocol state machines.
 *
 * A scheduler is a clock and an {@linkcode EventQueue}. Time does not advance while code runs, and
 * then jumps to the next event. Events fire synchronously, which suffices for a pure state machine.
 * For asynchronous plugins, `Simulation` adds a turn of the real event loop between two events.
 *
 * Time is counted in ticks of 1/1024 ms, and delays are rounded up to them. Ticks are exact in a
 * double, so `now + delay` never falls a rounding error short of a deadline that a state machine
 * computed.
 */
import { bindMethods, MycnetError, type Timer } from "../core/mod.ts";
import { runOnLoop } from "./process.ts";

const ticksPerMs = 1024;

/** Rounds a duration in ms up to the resolution of virtual time, 1/1024 ms. */
function toTicks(ms: number): number {
  return Math.ceil(ms * ticksPerMs) / ticksPerMs;
}

/** Rounds a point in time in ms down to the resolution of virtual time. */
export function floorTicks(ms: number): number {
  return Math.floor(ms * ticksPerMs) / ticksPerMs;
}

/** A pending event. Disposing of it cancels it. */
class ScheduledEvent implements QueueEntry, Timer {
  sequence = 0;
  index = -1;
  constructor(
    readonly queue: EventQueue<ScheduledEvent>,
    readonly at: number,
    readonly run: (argument: unknown) => void,
    readonly argument: unknown,
  ) {}

  [Symbol.dispose](): void {
    this.queue.remove(this);
  }
}

/** Options of a {@linkcode Scheduler}. */
export interface SchedulerOptions {
  /** The maximum number of pending events. Default 2^20. */
  readonly maxPending?: number;
}

/** A virtual clock with a queue of scheduled events. */
export class Scheduler {
  static {
    bindMethods(this);
  }

  readonly #queue: EventQueue<ScheduledEvent>;
  #now = 0;
  #fired = 0;

  /** Starts at time 0 with nothing scheduled. */
  constructor(options: SchedulerOptions = {}) {
    this.#queue = new EventQueue(options.maxPending);
  }

  /** Virtual time in ms since the start. */
  get now(): number {
    return this.#now;
  }

  /** How many events have fired. */
  get fired(): number {
    return this.#fired;
  }

  /** The number of pending events. */
  get pending(): number {
    return this.#queue.size;
  }

  /** When the next event fires, in ms; undefined if there is none. */
  get nextAt(): number | undefined {
    return this.#queue.peek()?.at;
  }

  /** Runs `run(argument)` after a delay. @see {@linkcode Scheduler.at} */
  after(delayMs: number, run: () => void): Timer;
  /** Runs `run(argument)` after a delay, which saves a closure on hot paths. */
  after<T>(delayMs: number, run: (argument: T) => void, argument: T): Timer;
  after<T>(delayMs: number, run: (argument: T) => void, argument?: T): Timer {
    if (!Number.isFinite(delayMs)) {
      throw new RangeError(`delayMs must be a finite number, not ${delayMs}`);
    }
    return this.at(this.#now + toTicks(Math.max(0, delayMs)), run, argument as T);
  }

  /**
   * Runs `run` at a virtual time in ms, or as soon as possible if that time has passed.
   * @throws RangeError if the time is not finite; `simulation_limit` if the queue is full.
   */
  at(timeMs: number, run: () => void): Timer;
  /** Runs `run(argument)` at a virtual time in ms. */
  at<T>(timeMs: number, run: (argument: T) => void, argument: T): Timer;
  at<T>(timeMs: number, run: (argument: T) => void, argument?: T): Timer {
    if (!Number.isFinite(timeMs)) {
      throw new RangeError(`timeMs must be a finite number, not ${timeMs}`);
    }
    const at = Math.max(this.#now, toTicks(timeMs));
    const event = new ScheduledEvent(this.#queue, at, run as (argument: unknown) => void, argument);
    this.#queue.push(event);
    return event;
  }

  /** Moves to the next event and fires it. False if there is none. */
  step(): boolean {
    const event = this.#queue.pop();
    if (event === undefined) return false;
    this.#now = event.at;
    this.#fired++;
    event.run(event.argument);
    return true;
  }

  /**
   * Fires all events due in the next `ms`, and advances the clock by exactly that much.
   * @param maxEvents stops early after this many events. Default: no limit.
   * @returns the number of events fired.
   */
  run(ms: number, maxEvents: number = Infinity): number {
    const end = this.#now + toTicks(ms);
    let count = 0;
    while (count < maxEvents) {
      const next = this.nextAt;
      if (next === undefined || next > end) {
        this.#now = end;
        break;
      }
      this.step();
      count++;
    }
    return count;
  }
}

// The event queue: a binary heap ordered by (time, sequence).
//
// Sequence numbers are assigned on insertion, so simultaneous events fire in the order in which
// they were scheduled. Determinism depends on this total order. Each event stores its heap index,
// so cancelling removes it at once in O(log n), and a timer that is re-armed a million times leaves
// no garbage. The queue is bounded, so a runaway simulation fails with an error instead of
// exhausting memory.

/** A scheduled event. */
export interface QueueEntry {
  /** Virtual time in ms. */
  readonly at: number;
  /** The insertion order, assigned by the queue. */
  sequence: number;
  /** The position in the heap, or -1 if not queued. Only the queue writes it. */
  index: number;
}

/** A priority queue of events, ordered by time and then by insertion order. */
export class EventQueue<E extends QueueEntry> {
  readonly #heap: E[] = [];
  readonly #maxSize: number;
  #sequence = 0;

  /**
   * Creates an empty queue.
   * @param maxSize the maximum number of events. Default 2^20.
   */
  constructor(maxSize: number = 1 << 20) {
    this.#maxSize = maxSize;
  }

  /** The number of queued events. */
  get size(): number {
    return this.#heap.length;
  }

  /** Returns the next event without removing it. */
  peek(): E | undefined {
    return this.#heap[0];
  }

  /** Adds an event. @throws with code `simulation_limit` when the queue is full. */
  push(event: E): void {
    const heap = this.#heap;
    if (heap.length >= this.#maxSize) {
      throw new MycnetError(
        "simulation_limit",
        `the event queue is full: ${heap.length} events are pending`,
      );
    }
    event.sequence = this.#sequence++;
    event.index = heap.length;
    heap.push(event);
    this.#up(event);
  }

  /** Removes and returns the next event. */
  pop(): E | undefined {
    const first = this.#heap[0];
    if (first !== undefined) this.remove(first);
    return first;
  }

  /** Removes an event from any position. Returns false if it is not queued. */
  remove(event: E): boolean {
    const heap = this.#heap;
    const index = event.index;
    if (index < 0) return false;
    event.index = -1;
    const last = heap.pop()!;
    if (last === event) return true;
    last.index = index;
    heap[index] = last;
    this.#up(last);
    this.#down(last);
    return true;
  }

  #up(event: E): void {
    const heap = this.#heap;
    let index = event.index;
    while (index > 0) {
      const parentIndex = (index - 1) >> 1;
      const parent = heap[parentIndex]!;
      if (before(parent, event)) break;
      heap[index] = parent;
      parent.index = index;
      index = parentIndex;
    }
    heap[index] = event;
    event.index = index;
  }

  #down(event: E): void {
    const heap = this.#heap;
    const size = heap.length;
    let index = event.index;
    for (;;) {
      let childIndex = 2 * index + 1;
      if (childIndex >= size) break;
      let child = heap[childIndex]!;
      const right = childIndex + 1 < size ? heap[childIndex + 1] : undefined;
      if (right !== undefined && before(right, child)) {
        child = right;
        childIndex++;
      }
      if (before(event, child)) break;
      heap[index] = child;
      child.index = index;
      index = childIndex;
    }
    heap[index] = event;
    event.index = index;
  }
}

function before(a: QueueEntry, b: QueueEntry): boolean {
  return a.at < b.at || (a.at === b.at && a.sequence < b.sequence);
}

/**
 * The simulated event loop of one incarnation of a node. All external input (timers, bytes and
 * datagrams) enters through it.
 *
 * A paused loop queues its input and then runs it in order, one event at a time, as after a long
 * garbage collection or a suspended VM. The queue is bounded: one entry per timer or connection,
 * and one buffer's worth per datagram socket.
 *
 * A dead loop drops all input, so a crashed incarnation's timers, callbacks and sends have no
 * effect.
 */
export class Loop {
  /** The name in traces, e.g. `"a"`, or `"a#2"` after a restart. */
  readonly label: string;
  readonly #scheduler: Scheduler;
  #alive = true;
  #pausedUntil = 0;
  #waiting: (() => void)[] = [];
  #head = 0;

  /** Creates a running loop. */
  constructor(scheduler: Scheduler, label: string) {
    this.#scheduler = scheduler;
    this.label = label;
  }

  /** False once the process has been killed. */
  get alive(): boolean {
    return this.#alive;
  }

  /** True while the loop is paused. */
  get paused(): boolean {
    return this.#scheduler.now < this.#pausedUntil;
  }

  /** The number of events waiting for the pause to end. */
  get waiting(): number {
    return this.#waiting.length - this.#head;
  }

  /** Runs `run` now, after the pause if the loop is paused, or never if it is dead. */
  enter(run: () => void): void {
    if (!this.#alive) return;
    if (this.waiting === 0 && !this.paused) return runOnLoop(this, run);
    if (this.waiting === 0) this.#scheduler.at(this.#pausedUntil, () => this.#drain());
    this.#waiting.push(run);
  }

  /** Pauses the loop for `ms` from now. */
  pause(ms: number): void {
    this.#pausedUntil = Math.max(this.#pausedUntil, this.#scheduler.now + ms);
  }

  /** Kills the process, dropping all further input. */
  kill(): void {
    this.#alive = false;
    this.#waiting = [];
    this.#head = 0;
  }

  #drain(): void {
    if (!this.#alive) return;
    if (this.paused) {
      this.#scheduler.at(this.#pausedUntil, () => this.#drain());
      return;
    }
    const run = this.#waiting[this.#head++]!;
    // The next entry gets its own event, so that work started by this one finishes first.
    if (this.waiting > 0) this.#scheduler.after(0, () => this.#drain());
    runOnLoop(this, run);
    if (this.#head >= 1024 || this.waiting === 0) {
      this.#waiting = this.#waiting.slice(this.#head);
      this.#head = 0;
    }
  }
}
