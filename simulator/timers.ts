/** The timers behind `setTimeout` and its relatives in a simulation. */
import { AsyncLocalStorage } from "node:async_hooks";
import type { Timer } from "../core/mod.ts";
import type { SimProcess } from "./process.ts";

/** The longest delay that the platform's timers take, in ms. */
export const maxDelayMs: number = 2 ** 31 - 1;

/** Converts a delay as the platform does: a missing or out-of-range one is 1 ms. */
export function toDelayMs(delay: unknown): number {
  const ms = Number(delay);
  return ms >= 1 && ms <= maxDelayMs ? Math.trunc(ms) : 1;
}

/** The numeric ids of one run's timers. A timer gets one when it is converted to a number. */
export class TimerIds {
  readonly active: Map<number, VirtualTimer> = new Map();
  /** Far above the ids of real timers, which the same functions clear. */
  next = 2 ** 30;
}

/** The settings of a {@linkcode VirtualTimer}. */
export interface TimerSettings {
  readonly process: SimProcess;
  readonly ids: TimerIds;
  readonly delayMs: number;
  readonly repeats: boolean;
}

/** A timer on a simulated process's clock, with the methods of the platform's `Timeout`. */
export class VirtualTimer implements Disposable {
  readonly #settings: TimerSettings;
  readonly #fire: () => void;
  #timer: Timer | undefined;
  #id: number | undefined;
  #isClosed = false;
  #hasRef = true;

  /** Starts the timer. The callback runs in the async context of this call. */
  constructor(settings: TimerSettings, callback: () => void) {
    const inContext = AsyncLocalStorage.snapshot();
    this.#settings = settings;
    this.#fire = () => {
      if (!settings.repeats) this.#forgetId();
      inContext(settings.process.guard, callback);
    };
    this.refresh();
  }

  /** Restarts the delay, also after the timer has fired. */
  refresh(): this {
    if (this.#isClosed) return this;
    const { process: { host }, ids, delayMs, repeats } = this.#settings;
    this.#timer?.[Symbol.dispose]();
    this.#timer = repeats ? host.every(delayMs, this.#fire) : host.after(delayMs, this.#fire);
    if (this.#id !== undefined) ids.active.set(this.#id, this);
    return this;
  }

  close(): this {
    this.#isClosed = true;
    this.#timer?.[Symbol.dispose]();
    this.#forgetId();
    return this;
  }

  ref(): this {
    this.#hasRef = true;
    return this;
  }

  /** Changes only {@linkcode VirtualTimer.hasRef}: no timer keeps a run alive. */
  unref(): this {
    this.#hasRef = false;
    return this;
  }

  hasRef(): boolean {
    return this.#hasRef;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  [Symbol.toPrimitive](): number {
    const { ids } = this.#settings;
    if (this.#id === undefined) ids.active.set(this.#id = ids.next++, this);
    return this.#id;
  }

  #forgetId(): void {
    if (this.#id !== undefined) this.#settings.ids.active.delete(this.#id);
  }
}
