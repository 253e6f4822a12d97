/**
 * Holds calls back on the caller's side while a link's peer cannot keep up with reading them.
 *
 * `protocols/balancing/call_window.ts` decides how many may pass. The others wait here, where they
 * cost the peer nothing, in the same order as in a server's backlog. A call is refused when it has
 * waited for half of its time. Once that has happened, the newest calls pass first, and the others
 * have little hope. So until the queue has emptied, further ones of that priority wait only for a tenth of their time.
 */
import { CallWindow, type WorkItem, WorkQueue } from "@mycnet/protocols/balancing";
import type { Priority } from "@mycnet/protocols/frame";
import {
  type CallGate,
  Deadlines,
  defaultTimeoutMs,
  type GatedCall,
  type Host,
} from "../../../../core/mod.ts";

/** The shares of its time for which a call waits, before and after another has waited in vain. */
const waitShare = 1 / 2;
const overloadedWaitShare = 1 / 10;
/** The most calls that wait. */
const maxWaiting = 65_536;
/** With fewer requests in flight, a link has no queue worth measuring. */
const minExchanges = 16;
/** What a call takes from the share of its priority and its client, in the queue's unit of ms. */
const callCost = 1;

/** What a gate needs of its link. */
export interface GatedLink {
  /** The number of requests in flight. */
  exchanges(): number;
  /** When the peer last sent anything. */
  heardAtMs(): number;
  /** Calls {@linkcode LinkCallGate.answered} when the peer has read what was sent so far. */
  ping(id: number): void;
}

interface Waiter extends Disposable {
  readonly call: GatedCall;
}

/** The gate of one link. */
export class LinkCallGate implements CallGate {
  readonly #host: Pick<Host, "now" | "after" | "log">;
  readonly #link: GatedLink;
  readonly #window: CallWindow;
  /** Exists while calls wait. */
  #waiting: { readonly queue: WorkQueue<Waiter>; readonly deadlines: Deadlines } | undefined;
  /** The priorities of which a call has waited in vain. */
  readonly #overloaded = new Set<Priority>();
  /** True while a call is told that its turn has come. */
  #isAdmitting = false;

  constructor(host: Pick<Host, "now" | "after" | "log">, link: GatedLink, roundTripMs?: number) {
    this.#host = host;
    this.#link = link;
    this.#window = new CallWindow(roundTripMs);
  }

  get isOpen(): boolean {
    return this.#isAdmitting || (this.#waiting === undefined && !this.#window.isFull);
  }

  sent(): void {
    this.#isAdmitting = false;
    if (!this.#window.send()) return;
    this.#window.heard(this.#link.heardAtMs());
    if (this.#window.limit !== Infinity || this.#link.exchanges() >= minExchanges) this.#ping();
  }

  wait(call: GatedCall): Disposable {
    this.#waiting ??= { queue: new WorkQueue(), deadlines: new Deadlines(this.#host) };
    const { queue, deadlines } = this.#waiting;
    const timeMs = call.leftMs === Infinity ? defaultTimeoutMs : call.leftMs;
    const share = this.#overloaded.has(call.priority) ? overloadedWaitShare : waitShare;
    const late = deadlines.add(queue.size < maxWaiting ? share * timeMs : 0, () => {
      this.#overloaded.add(call.priority);
      queue.expire(place);
      waiter[Symbol.dispose]();
      call.refuse();
    });
    const waiter: Waiter = {
      call,
      [Symbol.dispose]: () => {
        late.cancel();
        queue.remove(place);
        if (queue.size === 0 && queue === this.#waiting?.queue) this.#stopWaiting();
      },
    };
    const place: WorkItem<Waiter> = queue.add(waiter, "", call.priority, call.client);
    if (queue.size === 1) this.#ping();
    return waiter;
  }

  /** Handles the answer to a ping. */
  answered(id: number): void {
    this.#window.answered(id, this.#host.now());
    this.review();
  }

  /** Lets calls pass while there is room. Call it now and then, since a pong may have been dropped. */
  review(): void {
    while (this.#waiting !== undefined && !this.#window.isFull) {
      const { queue } = this.#waiting;
      const place = queue.next()!;
      queue.took(place, callCost);
      place.work[Symbol.dispose]();
      this.#isAdmitting = true;
      place.work.call.resume();
      this.#isAdmitting = false;
    }
    if (this.#waiting !== undefined) this.#ping();
  }

  /** Resumes all calls, because the link is silent or is ending. That is not theirs to wait for. */
  lift(): void {
    this.#window.lift();
    this.review();
  }

  #stopWaiting(): void {
    this.#waiting?.deadlines[Symbol.dispose]();
    this.#waiting = undefined;
    this.#overloaded.clear();
  }

  #ping(): void {
    const id = this.#window.duePing(this.#host.now());
    if (id !== undefined) this.#link.ping(id);
  }
}
