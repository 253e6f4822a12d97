/** What the kernel's tests share: a host whose time a test moves by hand, and plugins that note what happens to them. */
import { z } from "zod";
import { seeded } from "../../protocols/testing.ts";
import { regularly } from "../kit/time.ts";
import {
  createLogger,
  EventHub,
  type Host,
  type LogFields,
  type LogLevel,
  sleepOn,
  type Timer,
} from "./host.ts";
import {
  type Capability,
  capability,
  definePlugin,
  type Needs,
  type Plugin,
  type Scope,
} from "./plugin.ts";
import { createHost } from "./real_host.ts";

/** A line that was logged. */
export interface LoggedLine {
  readonly level: LogLevel;
  readonly message: string;
  readonly fields: LogFields;
}

/** Only its barrier is used: virtual time stands still until everything under way has settled. */
const real = createHost();

/** Topics of their own, whose subscribers fail the test when they throw. */
export function fakeTopics(): Pick<Host, "emit" | "on"> {
  const hub = new EventHub((_topic, error) => {
    throw error;
  });
  return { emit: hub.emit.bind(hub), on: hub.on.bind(hub) };
}

/** A host whose clock moves only when told to. `{ ...host }` is a host as well. */
export class FakeHost implements Host {
  readonly lines: LoggedLine[] = [];
  /** Every host timer that was ever set; to prove that hot paths set none. */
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
  every = (periodMs: number, run: () => void): Timer => regularly(this, () => periodMs, run);
  sleep = (ms: number, signal?: AbortSignal): Promise<void> => sleepOn(this, ms, signal);
  barrier = () => real.barrier();
  after = (delayMs: number, run: () => void): Timer => {
    this.timersSet++;
    const timer = { at: this.#clock.now + Math.max(0, delayMs), run };
    this.#timers.add(timer);
    return { [Symbol.dispose]: () => void this.#timers.delete(timer) };
  };

  /** Another host on the same clock and timers, with topics, lines and random numbers of its own. */
  view(): FakeHost {
    const view = new FakeHost(Math.floor(this.random() * 2 ** 32), this.#clock);
    view.after = (delayMs, run) => this.after(delayMs, run);
    return view;
  }

  /** Something synchronous takes its time: the clock moves, no timer fires. */
  spend(ms: number): void {
    this.#clock.now += ms;
  }

  /** Moves the clock by `ms`, firing what falls due in order. */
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

  /** Timers that are set now. */
  get pendingTimers(): number {
    return this.#timers.size;
  }
}

/** One that begins at 0 and leaves nothing to chance. */
export function fakeHost(): FakeHost {
  return Object.assign(new FakeHost(1, { now: 0 }), { random: () => 0.5 });
}

/** What a test plugin provides. */
export interface Thing {
  readonly id: string;
}

/** A capability whose value only has a name. */
export const thing = (id: string): Capability<Thing> => capability<Thing>(id);

/** A test plugin's configuration. */
export type ThingConfig = { readonly note?: string | undefined };

/** Options of {@linkcode tracing}. */
export interface TracingOptions<N extends Needs> {
  readonly needs?: N;
  /** Runs in `setup`, after the start was noted. */
  readonly setup?: (scope: Scope<ThingConfig, N>) => void | Promise<void>;
}

/** Plugins that note "+id" when they start and "-id" when their resources are undone. */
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
