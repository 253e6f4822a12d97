/** Test helpers: a host with a manual clock, and plugins that record their starts and stops. */
import { z } from "zod";
import { seeded } from "./protocols/common.ts";
import { repeatEvery } from "../../core/kit/time.ts";
import {
  createLogger,
  EventHub,
  type Host,
  type LogFields,
  type LogLevel,
  sleepOn,
  type Timer,
} from "../../core/kernel/host.ts";
import {
  type Capability,
  capability,
  definePlugin,
  type Needs,
  type Plugin,
  type Scope,
} from "../../core/kernel/plugin.ts";
import { createHost } from "../../core/kernel/real_host.ts";

export interface LoggedLine {
  readonly level: LogLevel;
  readonly message: string;
  readonly fields: LogFields;
}

/** Used only for its barrier, so that pending work settles before virtual time advances. */
const real = createHost();

/** Creates isolated topics. An error in a subscriber fails the test. */
export function fakeTopics(): Pick<Host, "emit" | "on"> {
  const hub = new EventHub((_topic, error) => {
    throw error;
  });
  return { emit: hub.emit.bind(hub), on: hub.on.bind(hub) };
}

/** A host with a manual clock. Its members are own properties, so `{ ...host }` works too. */
export class FakeHost implements Host {
  readonly lines: LoggedLine[] = [];
  /** The number of timers ever set, to check that hot paths set none. */
  timersSet = 0;
  readonly #timers = new Set<{ readonly at: number; readonly run: () => void }>();
  readonly #topics = fakeTopics();
  readonly #clock: { now: number };
  random: () => number;

  constructor(seed = 1, clock: { now: number } = { now: 1000 }) {
    this.random = seeded(seed);
    this.#clock = clock;
  }

  log = createLogger((level, message, fields) => this.lines.push({ level, message, fields }));
  emit = this.#topics.emit;
  on = this.#topics.on;
  now = () => this.#clock.now;
  wallTime = () => 1_700_000_000_000 + this.#clock.now;
  processorTime = () => 0;
  randomBytes = (length: number) => Uint8Array.from({ length }, () => this.random() * 256);
  id = () => this.randomBytes(16).toHex();
  every = (periodMs: number, run: () => void): Timer => repeatEvery(this, () => periodMs, run);
  sleep = (ms: number, signal?: AbortSignal): Promise<void> => sleepOn(this, ms, signal);
  barrier = () => real.barrier();
  after = (delayMs: number, run: () => void): Timer => {
    this.timersSet++;
    const timer = { at: this.#clock.now + Math.max(0, delayMs), run };
    this.#timers.add(timer);
    return { [Symbol.dispose]: () => void this.#timers.delete(timer) };
  };

  /**
   * Returns a host that shares the clock and timers, but has its own topics, log and random
   * numbers.
   */
  view(): FakeHost {
    const view = new FakeHost(Math.floor(this.random() * 2 ** 32), this.#clock);
    view.after = (delayMs, run) => this.after(delayMs, run);
    return view;
  }

  /** Moves the clock without firing timers, as slow synchronous work would. */
  spend(ms: number): void {
    this.#clock.now += ms;
  }

  /** Moves the clock by `ms`, firing due timers in order. */
  async advance(ms: number): Promise<void> {
    const until = this.#clock.now + ms;
    await this.barrier();
    for (;;) {
      let first;
      for (const timer of this.#timers) {
        if (timer.at <= until && (first === undefined || timer.at < first.at)) first = timer;
      }
      if (first === undefined) break;
      this.#timers.delete(first);
      this.#clock.now = Math.max(this.#clock.now, first.at);
      first.run();
      await this.barrier();
    }
    this.#clock.now = Math.max(this.#clock.now, until);
  }

  /** Moves the clock in steps until `done()`; fails after `limitMs` of virtual time. */
  async until(done: () => boolean, limitMs = 60_000, stepMs = 10): Promise<void> {
    const limit = this.#clock.now + limitMs;
    await this.barrier();
    while (!done()) {
      if (this.#clock.now >= limit) {
        throw new Error(`still waiting after ${limitMs} ms of virtual time`);
      }
      await this.advance(stepMs);
    }
  }

  get pendingTimers(): number {
    return this.#timers.size;
  }
}

/** Creates a host whose clock starts at 0 and whose `random` always returns 0.5. */
export function fakeHost(): FakeHost {
  return Object.assign(new FakeHost(1, { now: 0 }), { random: () => 0.5 });
}

/** The value that a test plugin provides. */
export interface Thing {
  readonly id: string;
}

/** Creates a capability token for tests. */
export const thing = (id: string): Capability<Thing> => capability<Thing>(id);

/** A test plugin's configuration. */
export type ThingConfig = { readonly note?: string | undefined };

/** Options of {@linkcode tracing}. */
export interface TracingOptions<N extends Needs> {
  readonly needs?: N;
  /** Runs in `setup`, after the start has been recorded. */
  readonly setup?: (scope: Scope<ThingConfig, N>) => void | Promise<void>;
}

/** Returns a factory of plugins that record "+id" when they start and "-id" when they stop. */
export function tracing(trace: string[]) {
  return <N extends Needs = Record<string, never>>(
    provides: Capability<Thing>,
    options: TracingOptions<N> = {},
  ): Plugin<Thing> =>
    definePlugin<Thing, ThingConfig, N>({
      name: `makes-${provides.id}`,
      summary: "Notes what happens to it.",
      provides,
      needs: options.needs ?? {} as N,
      config: z.strictObject({ note: z.string().optional() }),
      async setup(scope) {
        trace.push(`+${scope.id}`);
        scope.own({ [Symbol.dispose]: () => void trace.push(`-${scope.id}`) });
        await options.setup?.(scope);
        return { id: scope.id };
      },
    });
}
