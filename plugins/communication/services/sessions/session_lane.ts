/**
 * Keeps this node's calls to one key in order, without a round trip for each (pipelining).
 *
 * A _lane_ is the queue of those calls. It is the first call's _turn_, and only that call is
 * retried. The others may be sent ahead of their turn, each naming the call before it
 * (`SessionCall.after`). If the owner refuses one, it waits here again.
 *
 * A window limits the calls in flight. It grows by one with each finished call, and closes at a
 * refusal. So the wasted attempts exceed the finished calls by no more than the initial window,
 * even if the owner refuses often.
 */
import { RecentDurations } from "../../../shared/calls/recent_durations.ts";
import type { IntrusiveSetMember } from "../../../shared/collections/intrusive_set.ts";

/** How many calls to one key a node may have in flight, at first and at most. */
const initialWindow = 16;
const maxWindow = 256;
/** After a refusal, this many calls are sent one at a time. */
const pauseCalls = 16;
/**
 * The share of its timeout that a call may wait in a lane that is behind. It is less than the usual
 * half, because no call may overtake another here, and so under overload each waits that long.
 */
const waitShare = 0.25;

/** A call as the router sees it. */
export interface RoutedCall extends IntrusiveSetMember {
  /** The call's turn has come, or its owner or the link to it may have changed. */
  review(): void;
  /** Sends the call ahead of its turn, unless it is in flight. Returns false if it has to wait. */
  sendAfter(previous: this): boolean;
  /** The node is stopping. */
  nodeStopped(): void;
  /** True once less than a quarter of the call's timeout is left. */
  readonly isNearDeadline: boolean;
}

/** The calls to a key that has had more than one at a time. */
export class Lane {
  /** Oldest first. It is the first one's turn. */
  readonly calls: RoutedCall[];
  /** True once a call was sent ahead of its turn. */
  isPipelined = false;
  /** How long its calls have taken from their turn to their answer. */
  readonly durations: RecentDurations = new RecentDurations();
  /** How many calls may be in flight. After a refusal it is negative, and has to grow back. */
  #window = initialWindow;
  /** The index of the next call to send ahead. Those before it are in flight. */
  #next = 1;
  /** The timeout of the latest call that was late, and when it or a refused one ended. */
  #late: { readonly timeoutMs: number; endedAtMs: number } | undefined;

  constructor(first: RoutedCall) {
    this.calls = [first];
  }

  /** True if the second call may be sent ahead of its turn. */
  get isOpen(): boolean {
    return Math.min(this.calls.length, this.#window) > 1;
  }

  /** Sends as many calls ahead of their turn as the window allows. */
  fill(): void {
    const { calls } = this;
    while (this.#next < Math.min(calls.length, this.#window)) {
      const call = calls[this.#next];
      if (!call.sendAfter(calls[this.#next - 1])) return;
      this.isPipelined = true;
      // Sending may have finished this call or others, and so moved them.
      if (calls[this.#next] === call) this.#next++;
    }
  }

  /** A pipelined call has used nearly all of its time, although the owner is answering. */
  fellBehind(timeoutMs: number, nowMs: number): void {
    this.#late = { timeoutMs, endedAtMs: nowMs };
  }

  /** True if a call must be refused, because it would be late like a recent one. */
  sheds(startedAtMs: number, timeoutMs: number, nowMs: number): boolean {
    const late = this.#late;
    if (late === undefined || nowMs - late.endedAtMs > late.timeoutMs) return false;
    if (timeoutMs > late.timeoutMs || nowMs - startedAtMs <= waitShare * timeoutMs) return false;
    late.endedAtMs = nowMs;
    return true;
  }

  /** An attempt has failed, so the owner will refuse those that were sent after it. */
  backOff(): void {
    // A negative window needs that many finished calls before it opens again.
    this.#window = -pauseCalls;
    this.#next = 1;
  }

  /** Removes a finished call, if it is here. */
  remove(call: RoutedCall): void {
    const at = this.calls.indexOf(call);
    if (at < 0) return;
    if (at === 0) this.calls.shift();
    else this.calls.splice(at, 1);
    if (at < this.#next) this.#next = Math.max(1, this.#next - 1);
    this.#window = Math.min(maxWindow, this.#window + 1);
  }
}
