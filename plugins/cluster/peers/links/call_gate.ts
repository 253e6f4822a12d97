/**
 * Keeps calls out of a link's send queue while the network or the peer does not take them.
 *
 * In that queue a call can be neither refused nor overtaken by a newer one, so at a lasting surplus
 * each would arrive too late. Once the calls and answers of one priority have stood there for a
 * while, further ones wait here instead (`plugins/shared/calls/wait_queue.ts`). They also wait
 * while a busy peer has too many unread ones (link_gates.ts).
 */
import { type CallGate, Deadlines, type GatedCall, type Host } from "../../../../core/mod.ts";
import { WaitQueue } from "../../../shared/calls/wait_queue.ts";

/** The bytes of calls that may stay unsent. They keep the connection busy between two writes. */
const maxUnsentBytes = 64 * 1024;
/** A burst may exceed that for this long, in ms. A fast connection needs no gate then. */
const burstMs = 20;
/** A connection that has taken longer counts as slow for this long, and gets no burst, in ms. */
const slowMs = 1000;
/** What a call takes besides its body, in bytes. */
const headerBytes = 64;
/** Calls are counted in groups of about this many bytes. */
const groupBytes = 4096;
/** The most calls that wait, and the most bytes of answers. */
const maxWaiting = 65_536;
const maxHeldBytes = 32 * 1024 * 1024;

/** What a gate needs of its link. */
export interface GatedLink {
  /** The bytes that were ever queued in the lane of the gate's priority, and those that have left. */
  readonly lane: { readonly position: number; readonly taken: number };
  /** True while the link or its peer takes nothing more. */
  isFull(): boolean;
  /** False once the link is silent or is ending. That is not for calls to wait out here. */
  isUsable(): boolean;
  /** Is told of each call that has passed. */
  sent?(): void;
}

/** Some calls in the lane, and the position at which the last of them ends. */
interface UnsentCalls {
  end: number;
  bytes: number;
}

/** The gate of one priority of a link. */
export class LinkCallGate implements CallGate, Disposable {
  readonly #host: Pick<Host, "now" | "after" | "log">;
  readonly #link: GatedLink;
  readonly #deadlines: Deadlines;
  readonly #waiting: WaitQueue<GatedCall>;
  readonly #unsent: UnsentCalls[] = [];
  #unsentBytes = 0;
  #heldBytes = 0;
  /** Since when too many bytes have been unsent. */
  #behindSinceMs: number | undefined;
  #slowUntilMs = -Infinity;
  /** True while a call is told that its turn has come. */
  #isAdmitting = false;

  constructor(host: Pick<Host, "now" | "after" | "log">, link: GatedLink) {
    this.#host = host;
    this.#link = link;
    this.#deadlines = new Deadlines(host);
    this.#waiting = new WaitQueue(this.#deadlines);
  }

  get isOpen(): boolean {
    if (this.#isAdmitting) return true;
    const mustWait = this.#isBehind() || this.#waiting.size > 0 || this.#link.isFull();
    return !mustWait || !this.#link.isUsable();
  }

  /** True if too many bytes are unsent, unless they may be a burst on a fast connection. */
  #isBehind(): boolean {
    if (this.#behindSinceMs === undefined) return false;
    const nowMs = this.#host.now();
    if (nowMs - this.#behindSinceMs >= burstMs) this.#slowUntilMs = nowMs + slowMs;
    return nowMs < this.#slowUntilMs;
  }

  sent(bodyBytes: number): void {
    const bytes = headerBytes + bodyBytes;
    const end = this.#link.lane.position;
    const last = this.#unsent.at(-1);
    if (last !== undefined && last.bytes < groupBytes) {
      last.end = end;
      last.bytes += bytes;
    } else this.#unsent.push({ end, bytes });
    this.#unsentBytes += bytes;
    this.#isAdmitting = false;
    // Queuing the call may have written it already.
    if (this.#unsentBytes >= maxUnsentBytes) this.#forgetWritten();
    if (this.#unsentBytes >= maxUnsentBytes) this.#behindSinceMs ??= this.#host.now();
    this.#link.sent?.();
  }

  wait(call: GatedCall): Disposable {
    const hasRoom = this.#waiting.size < maxWaiting && this.#heldBytes < maxHeldBytes;
    const { client, leftMs, heldBytes = 0 } = call;
    this.#heldBytes += heldBytes;
    const leave = (next: () => void) => (): void => {
      this.#heldBytes -= heldBytes;
      next();
    };
    return this.#waiting.add({
      client,
      leftMs: hasRoom ? leftMs : 0,
      resume: leave(call.resume),
      refuse: leave(call.refuse),
    });
  }

  /** Call it when output has left, or the link has changed. */
  review(): void {
    this.#forgetWritten();
    // Later, since the link may be in the middle of a write, or of telling others about its end.
    if (this.#waiting.size > 0) queueMicrotask(() => this.#admit());
  }

  /** Call it when the link has closed. The waiting calls resume, and no timer is left. */
  [Symbol.dispose](): void {
    this.review();
    this.#deadlines[Symbol.dispose]();
  }

  #admit(): void {
    while (this.#waiting.size > 0) {
      const hasRoom = this.#unsentBytes < maxUnsentBytes && !this.#link.isFull();
      if (!hasRoom && this.#link.isUsable()) return;
      const place = this.#waiting.next()!;
      this.#waiting.took(place);
      this.#isAdmitting = true;
      place.waiter.resume();
      this.#isAdmitting = false;
    }
  }

  #forgetWritten(): void {
    const unsent = this.#unsent;
    while (unsent.length > 0 && unsent[0].end <= this.#link.lane.taken) {
      this.#unsentBytes -= unsent.shift()!.bytes;
    }
    if (this.#unsentBytes < maxUnsentBytes) this.#behindSinceMs = undefined;
  }
}
