/**
 * Gets a worker the slots in which it runs suspects. A node has few such slots, so that the culprit
 * can be told apart (plugins/shared/calls/suspects.ts).
 *
 * A crash counts against a job from the moment when the queue assigns it, so a suspect cannot wait
 * for its slot on the worker. Instead there is a handshake:
 *
 * - The queue's answer says that a suspect is next.
 * - The worker acquires a slot, and _offers_ it in its next request.
 * - The answer assigns the suspect to that slot, or else the slot is freed. So a paused queue does
 *   not keep a slot from other queues.
 *
 * For each request, the worker calls `prepare` and `report` before it sends it, `confirmed` and
 * `assign` with its answer, and `ended` in any case.
 *
 * A suspect that is _waiting_ for other work lends its slot out, and must not be blamed for a crash
 * meanwhile. So the start and the end of such a wait are stored in the queue first.
 */
import type { Isolation, Suspects, SuspectSlot } from "../../../shared/calls/suspects.ts";
import type { SuspectReport } from "../state/starting.ts";
import type { SyncRequest } from "../requests/wire.ts";

/** A slot without a job. */
interface Offer {
  readonly slot: SuspectSlot;
  /** The numbers of the unanswered requests that have offered it. */
  readonly requests: Set<number>;
  /** True once one of those requests has ended without a job for the slot. */
  isDeclined: boolean;
}

/** A change of `SuspectReport.waiting` that the queue has not confirmed. */
interface UnconfirmedChange {
  /** The number of the latest request before it. */
  readonly after: number;
  confirm(): void;
}

/** The suspects of one worker. */
export class WorkerSuspects implements Disposable {
  /** How the queue's next suspect must run, if it has one. */
  next: Isolation | undefined;
  readonly #suspects: Suspects;
  readonly #changed: () => void;
  /** The slots of attempts, by token. */
  readonly #slots = new Map<string, SuspectSlot>();
  /** The tokens of the suspects that wait for other work. */
  readonly #waiting = new Set<string>();
  readonly #unconfirmed = new Set<UnconfirmedChange>();
  #offer: Offer | undefined;
  /** Set while it queues for a slot. It then has no `#offer`. */
  #acquiring: AbortController | undefined;
  #latestRequest = 0;

  /** @param changed asks for a request. */
  constructor(suspects: Suspects, changed: () => void) {
    this.#suspects = suspects;
    this.#changed = changed;
  }

  /** True if it has a slot that no request has offered yet. */
  get hasNewOffer(): boolean {
    return this.#offer?.requests.size === 0;
  }

  /** True while an attempt has a slot. */
  get hasAttempts(): boolean {
    return this.#slots.size > 0;
  }

  /** True if a suspect waits for the queue to hear from the worker. */
  get hasNews(): boolean {
    return this.#unconfirmed.size > 0;
  }

  /** Takes a slot, or queues for one, if a suspect is next and the worker has room for it. */
  prepare(hasRoom: boolean): void {
    if (!hasRoom || this.next === undefined) {
      this.#stopAcquiring();
      if (this.hasNewOffer) this.#withdrawOffer();
      return;
    }
    if (this.#offer !== undefined || this.#acquiring !== undefined) return;
    const slot = this.#suspects.tryAcquire(this.next);
    if (slot === undefined) this.#acquire(this.next);
    else this.#offer = { slot, requests: new Set(), isDeclined: false };
  }

  /** Returns this part of a request. @param holding the tokens of the attempts that go on. */
  report(request: number, holding: readonly string[]): SuspectReport {
    // A declined slot is not offered again, so that it is freed once its open requests have ended.
    const offer = this.#offer?.isDeclined ? undefined : this.#offer;
    offer?.requests.add(request);
    this.#latestRequest = request;
    return {
      held: this.#slots.size === 0 ? 0 : holding.filter((it) => this.#slots.has(it)).length,
      offered: offer?.slot.isolation,
      expected: this.next,
      waiting: this.#waiting.size === 0 ? undefined : [...this.#waiting],
    };
  }

  /** Gives an attempt the slot that a request has offered, unless another has got it. */
  assign(token: string, { number }: SyncRequest): SuspectSlot | undefined {
    const offer = this.#offer;
    if (!offer?.requests.has(number)) return undefined;
    this.#offer = undefined;
    this.#slots.set(token, offer.slot);
    return offer.slot;
  }

  /** Resolves once the queue has stored whether an attempt waits for other work. */
  recordWaiting(token: string, isWaiting: boolean): Promise<void> {
    if (isWaiting) this.#waiting.add(token);
    else this.#waiting.delete(token);
    this.#changed();
    return new Promise((confirm) => this.#unconfirmed.add({ after: this.#latestRequest, confirm }));
  }

  /**
   * Called when the queue has stored a request. Frees the slots of the attempts that it has
   * reported.
   */
  confirmed({ number, outcomes }: SyncRequest): void {
    for (const [token] of outcomes) {
      this.#slots.get(token)?.[Symbol.dispose]();
      this.#slots.delete(token);
      this.#waiting.delete(token);
    }
    for (const change of this.#unconfirmed) {
      const wasInRequest = change.after < number;
      if (!wasInRequest) continue;
      this.#unconfirmed.delete(change);
      change.confirm();
    }
  }

  /**
   * Called when a request has ended and its jobs have their slots. Frees an offer that was not
   * used.
   */
  ended({ number }: SyncRequest): void {
    const offer = this.#offer;
    if (!offer?.requests.has(number)) return;
    offer.requests.delete(number);
    offer.isDeclined = true;
    if (offer.requests.size === 0) this.#withdrawOffer();
  }

  [Symbol.dispose](): void {
    this.#stopAcquiring();
    this.#withdrawOffer();
    for (const slot of this.#slots.values()) slot[Symbol.dispose]();
    for (const change of this.#unconfirmed) change.confirm();
  }

  #acquire(isolation: Isolation): void {
    this.#acquiring = new AbortController();
    const { signal } = this.#acquiring;
    this.#suspects.acquire(isolation, signal).then((slot) => {
      if (signal.aborted) return slot[Symbol.dispose]();
      this.#acquiring = undefined;
      this.#offer = { slot, requests: new Set(), isDeclined: false };
      this.#changed();
    }, () => {});
  }

  #stopAcquiring(): void {
    this.#acquiring?.abort();
    this.#acquiring = undefined;
  }

  #withdrawOffer(): void {
    this.#offer?.slot[Symbol.dispose]();
    this.#offer = undefined;
  }
}
