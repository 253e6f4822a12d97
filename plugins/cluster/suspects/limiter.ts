/**
 * Limits how many suspects run at once.
 *
 * The limit starts at one and rises by one with each suspect that ends, so it doubles in every round,
 * as in TCP's slow start. Work that was hit by unrelated crashes thus soon regains its concurrency.
 */
import { type Host, onAbort, raceTimeout } from "../../../core/mod.ts";
import {
  currentSlot,
  type Isolation,
  type Suspect,
  type Suspects,
  type SuspectSlot,
} from "../../shared/calls/suspects.ts";

/** After this long without a suspect, the next ones come from another crash, in ms. */
const quietMs = 10_000;
/**
 * After a crash, no suspect runs alone for this long, in ms. Work with one loss starts at once, and
 * if it kills the process, that must not be blamed on a suspect with its last chance.
 */
const settleMs = 5000;
/** Health reports a suspect that has kept others waiting for this long, in ms. */
const reportMs = 60_000;
/** A suspect loses its slot after this long, so that one that hangs cannot stop all others, in ms. */
const maxHoldMs = 3_600_000;

/** The neighbours of a culprit must then run alone, one after another, so they must be few. */
const maxLimit = 64;
/** A suspect keeps its slot during a shorter wait for other work, in ms. */
const lendAfterMs = 1000;
/** How long it waits to get its slot back. Then it goes on without, to meet its timeout, in ms. */
const takeBackMs = 10_000;

interface Waiter {
  readonly slot: Slot;
  readonly sinceMs: number;
  admit(): void;
}

/** The suspects of one node. Their users bound the number that wait. */
export class SuspectLimiter implements Suspects, Disposable {
  readonly #host: Host;
  /** The slots that are taken, with the timers that end them. */
  readonly #holders = new Map<Slot, Disposable>();
  #waiters = new Set<Waiter>();
  #limit = 1;
  #lastActiveMs = -Infinity;
  /** Set until suspects may run alone. */
  #settling: Disposable | undefined;

  constructor(host: Host) {
    this.#host = host;
  }

  /** The number of suspects that run in a slot. */
  get running(): number {
    return [...this.#holders.keys()].filter((it) => it.suspect !== undefined).length;
  }

  /** Names the suspect for which others have waited long, if there is one. */
  get problem(): string | undefined {
    const [first] = this.#waiters;
    if (first === undefined || this.#host.now() - first.sinceMs < reportMs) return undefined;
    const holder = this.#holders.keys().find((it) => it.suspect)?.suspect;
    return holder && `work that was interrupted by repeated crashes waits for ${holder.label}`;
  }

  async acquire(isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot> {
    const slot = new Slot(this.#host, this, isolation);
    await this.take(slot, signal);
    return slot;
  }

  tryAcquire(isolation: Isolation): SuspectSlot | undefined {
    const slot = new Slot(this.#host, this, isolation);
    this.#noteRequest();
    const isNext = !this.#waiters.values().some((it) => this.#isReady(it.slot));
    if (!isNext || !this.#isReady(slot) || !this.#hasRoom(slot)) return undefined;
    this.#hold(slot);
    return slot;
  }

  /** Waits until a slot may be held. One that was lent goes first. @throws the signal's reason. */
  async take(slot: Slot, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    this.#noteRequest();
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const waiter = { slot, sinceMs: this.#host.now(), admit: resolve };
    using _abort = onAbort(signal, () => {
      if (this.#waiters.delete(waiter)) reject(signal.reason);
      this.#admit();
    });
    if (slot.suspect === undefined) this.#waiters.add(waiter);
    else this.#waiters = new Set([waiter, ...this.#waiters]);
    this.#admit();
    await promise;
  }

  /** Frees a slot. @param hasEnded true if its suspect has run without killing the process. */
  release(slot: Slot, hasEnded: boolean): void {
    this.#holders.get(slot)?.[Symbol.dispose]();
    this.#holders.delete(slot);
    if (hasEnded) {
      // Work that must run alone shows that there has been another loss, perhaps on another node.
      this.#limit = slot.isolation === "alone" ? 1 : Math.min(maxLimit, this.#limit + 1);
    }
    this.#lastActiveMs = this.#host.now();
    this.#admit();
  }

  [Symbol.dispose](): void {
    this.#settling?.[Symbol.dispose]();
    for (const timer of this.#holders.values()) timer[Symbol.dispose]();
  }

  #noteRequest(): void {
    const isIdle = this.#holders.size + this.#waiters.size === 0;
    if (isIdle && this.#host.now() - this.#lastActiveMs >= quietMs) {
      this.#limit = 1;
      this.#settling = this.#host.after(settleMs, () => {
        this.#settling = undefined;
        this.#admit();
      });
    }
    this.#lastActiveMs = this.#host.now();
  }

  #isReady({ isolation, suspect }: Slot): boolean {
    return this.#settling === undefined || isolation === "limited" || suspect !== undefined;
  }

  #admit(): void {
    for (const waiter of this.#waiters) {
      if (!this.#isReady(waiter.slot)) continue;
      if (!this.#hasRoom(waiter.slot)) return;
      this.#waiters.delete(waiter);
      this.#hold(waiter.slot);
      waiter.admit();
    }
  }

  #hasRoom({ isolation }: Slot): boolean {
    const [first] = this.#holders.keys();
    if (first === undefined) return true;
    if (isolation === "alone" || first.isolation === "alone") return false;
    return this.#holders.size < this.#limit;
  }

  #hold(slot: Slot): void {
    this.#holders.set(slot, this.#host.after(maxHoldMs, () => slot.expire()));
  }
}

class Slot implements SuspectSlot {
  readonly isolation: Isolation;
  suspect: Suspect | undefined;
  readonly #host: Host;
  readonly #limiter: SuspectLimiter;
  readonly #disposed = new AbortController();
  /** The number of its waits for other work. */
  #waits = 0;
  /** Settles when the slot was given up or taken back, so that these happen in order. */
  #changed: Promise<void> = Promise.resolve();

  constructor(host: Host, limiter: SuspectLimiter, isolation: Isolation) {
    this.#host = host;
    this.#limiter = limiter;
    this.isolation = isolation;
  }

  run<T>(suspect: Suspect, work: () => T): T {
    this.suspect = suspect;
    return currentSlot.run(this, work);
  }

  async lendDuring<T>(other: Promise<T>): Promise<T> {
    const hasSettled = other.then(() => true, () => true);
    if (await raceTimeout(this.#host, lendAfterMs, hasSettled, () => false)) return await other;
    this.#waits++;
    if (this.#waits === 1) this.#change(() => this.#giveUp());
    try {
      return await other;
    } finally {
      this.#waits--;
      if (this.#waits === 0) {
        await raceTimeout(this.#host, takeBackMs, this.#change(() => this.#takeBack()), () => {});
      }
    }
  }

  /** Lets its suspect go on without it. */
  expire(): void {
    this.#change(() => this.#giveUp());
  }

  [Symbol.dispose](): void {
    if (this.#disposed.signal.aborted) return;
    this.#disposed.abort();
    this.#limiter.release(this, this.suspect !== undefined);
  }

  /** A change fails only if its suspect was given up meanwhile, which disposes of the slot. */
  #change(change: () => Promise<void>): Promise<void> {
    const { signal } = this.#disposed;
    const next = this.#changed.then(() => signal.aborted ? undefined : change());
    return this.#changed = next.catch(() => {});
  }

  async #giveUp(): Promise<void> {
    try {
      await this.suspect?.recordWaiting?.(true);
    } finally {
      this.#limiter.release(this, false);
    }
  }

  async #takeBack(): Promise<void> {
    await this.#limiter.take(this, this.#disposed.signal);
    await this.suspect?.recordWaiting?.(false);
  }
}
