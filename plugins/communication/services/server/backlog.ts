/**
 * Admission control for incoming calls: queues them while the event loop is busy.
 *
 * CPU-bound handlers block the event loop, and requests still in the sockets are then neither
 * answered nor refused, however urgent they are. So handlers start for only a few milliseconds per
 * turn. Further calls are still read, which is cheap, and wait here by the rule of
 * `plugins/shared/calls/wait_queue.ts`. Between time slices, the event loop sends responses and
 * reads more requests.
 *
 * The time that a call spent in the socket is unknown, and is estimated as the event loop's lag.
 */
import type { Priority } from "@mycnet/protocols/frame";
import {
  type CachedClock,
  type Deadlines,
  type Host,
  ownedBytes,
  type Timer,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { type Waiter, waitLimitMs, WaitQueue } from "../../../shared/calls/wait_queue.ts";
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";
import type { ServedCall } from "./served_call.ts";

/** No further handler starts once the handlers of one turn have run for this long. */
const sliceMs = 4;
/**
 * After this much time in back-to-back turns, calls are queued so that the other sockets get read.
 */
const busyMs = 20;
/**
 * The clock is read at least every `maxStride` handlers. The stride grows only while it takes
 * less than `shortMs`.
 */
const maxStride = 16;
const shortMs = 0.25;
/** Event loop lag below this is ignored. */
const minLagMs = 10;

interface WaitingCall extends Waiter {
  readonly call: ServedCall;
  readonly body: Uint8Array;
  /** The monotonic time at which the call is refused. Its timer may be late in a busy process. */
  readonly untilMs: number;
}

interface BacklogDependencies {
  readonly host: Host;
  /** Read in each turn that brings calls. */
  readonly clock: CachedClock;
  readonly deadlines: Deadlines;
  /** Starts a call that has waited. */
  begin(call: ServedCall, body: Uint8Array): void;
}

/**
 * Queues incoming calls until the event loop has time. The server's call limit bounds the queue.
 */
export class Backlog implements Disposable {
  readonly #deps: BacklogDependencies;
  readonly #queue: WaitQueue<WaitingCall>;
  readonly #lag: Lag;
  #working = false;
  #unseen = 1;
  #stride = 1;
  #lookedMs = 0;
  /** When this turn started, if a call has arrived in it. */
  #turnMs: number | undefined;
  /** When the last turn with calls ended. */
  #endedMs = 0;
  /**
   * The time spent in recent turns with calls. Each socket's read is one turn, and many may run
   * back to back.
   */
  #spentMs = 0;
  /** The estimated time that this turn's calls waited before they were read. */
  #lateMs = 0;

  constructor(deps: BacklogDependencies) {
    this.#deps = deps;
    this.#queue = new WaitQueue(deps.deadlines);
    this.#lag = new Lag(deps.host);
  }

  get size(): number {
    return this.#queue.size;
  }

  /**
   * Returns true if a call may start at once: the queue is empty, and the time slice is not used
   * up.
   */
  admits(call: ServedCall): boolean {
    if (this.#turnMs === undefined) this.#turn();
    if (this.#lateMs > 0) {
      call.arrivedBefore(this.#lateMs);
      if (this.#leftMs(call) <= 0) return false;
    }
    if (this.#queue.size > 0 || this.#spentMs >= busyMs) return false;
    if (--this.#unseen > 0) return true;
    const nowMs = this.#deps.host.now();
    const short = nowMs - this.#lookedMs < shortMs;
    this.#lookedMs = nowMs;
    this.#unseen = this.#stride = short ? Math.min(maxStride, 2 * this.#stride) : 1;
    return nowMs - this.#turnMs! < sliceMs;
  }

  /** Starts the accounting of a turn, at its first call. */
  #turn(): void {
    const nowMs = this.#turnMs = this.#lookedMs = this.#deps.clock.now();
    this.#unseen = this.#stride;
    // Subtract the time that has gone to other work since.
    this.#spentMs = Math.max(0, this.#spentMs - (nowMs - this.#endedMs));
    const lateMs = this.#lag.read(nowMs);
    this.#lateMs = lateMs < minLagMs ? 0 : lateMs;
  }

  /** Must be called at the end of each turn in which the clock was read. */
  turnOver(): void {
    if (this.#turnMs === undefined) return;
    this.#endedMs = this.#deps.host.now();
    this.#spentMs += this.#endedMs - this.#turnMs;
    this.#turnMs = undefined;
  }

  /** Queues a call. @param body Valid only until this method returns. */
  add(call: ServedCall, body: Uint8Array): void {
    const leftMs = this.#leftMs(call);
    call.waiting = this.#queue.add({
      caller: call.caller.id,
      client: call.metadata.client,
      priority: call.priority,
      leftMs,
      refuse: () => call.refuse(),
      call,
      body: ownedBytes(body),
      untilMs: this.#deps.clock.now() + waitLimitMs({ leftMs, priority: call.priority }),
    });
    if (!this.#working) void withoutCallContext(() => this.#work());
  }

  /**
   * Refuses a caller's least important queued call in favour of a more urgent one. Returns false if
   * there is none.
   */
  makeRoom(caller: string, priority: Priority): boolean {
    return this.#queue.makeRoom(caller, priority);
  }

  [Symbol.dispose](): void {
    this.#lag[Symbol.dispose]();
  }

  /** Returns a call's time less the lag, which its handler's awaits and its answer will suffer. */
  #leftMs(call: ServedCall): number {
    return call.deadline() - (call.priority === "critical" ? 0 : 2 * this.#lateMs);
  }

  async #work(): Promise<void> {
    const { host } = this.#deps;
    this.#working = true;
    while (this.#queue.size > 0) {
      await yieldToEventLoop(host);
      const sinceMs = host.now();
      for (let nowMs = sinceMs; nowMs - sinceMs < sliceMs;) {
        const place = this.#queue.next();
        if (place === undefined) break;
        const { call, body, untilMs } = place.waiter;
        if (nowMs < untilMs) this.#deps.begin(call, body);
        else place.refuse();
        const beganMs = nowMs;
        nowMs = host.now();
        this.#queue.took(place, nowMs - beganMs);
      }
    }
    this.#working = false;
    this.#spentMs = 0;
  }
}

/** The interval of the timer that measures the lag. */
const lagProbeMs = 20;

/** Measures event loop lag with a timer that runs only while the value is being read. */
class Lag implements Disposable {
  readonly #host: Pick<Host, "now" | "after">;
  #beat: Timer | undefined;
  #dueMs = Infinity;
  #lateMs = 0;
  #asked = false;
  readonly #measureLag = (): void => {
    this.#beat = undefined;
    const nowMs = this.#host.now();
    this.#lateMs = this.#asked ? nowMs - this.#dueMs : 0;
    this.#dueMs = Infinity;
    if (this.#asked) this.#start(nowMs);
    this.#asked = false;
  };

  constructor(host: Pick<Host, "now" | "after">) {
    this.#host = host;
  }

  /** Returns the lag in ms. */
  read(nowMs: number): number {
    this.#asked = true;
    if (this.#beat === undefined) this.#start(nowMs);
    return Math.max(this.#lateMs, nowMs - this.#dueMs);
  }

  [Symbol.dispose](): void {
    this.#beat?.[Symbol.dispose]();
  }

  #start(nowMs: number): void {
    this.#dueMs = nowMs + lagProbeMs;
    this.#beat = this.#host.after(lagProbeMs, this.#measureLag);
  }
}
