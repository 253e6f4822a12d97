/**
 * A Host whose time is virtual and whose randomness comes from the seed.
 *
 * It belongs to one incarnation of one node, and calls into it through that incarnation's
 * {@linkcode Loop}. After a crash, timers do not fire, sleeps do not end, and events and log lines
 * are dropped. The node's activity is written to the trace, by which two runs of one seed are
 * compared.
 *
 * `barrier()` is an event at the current time, after all events that are already due. A turn of the
 * real event loop would let virtual time overtake the code that awaits it.
 */
import {
  bindMethods,
  createLogger,
  errorFields,
  EventHub,
  type Host,
  type LogFields,
  type Logger,
  type LogLevel,
  sleepOn,
  StarvationMeter,
  type Timer,
  type Topic,
} from "../core/mod.ts";
import type { MachineClock } from "./network.ts";
import { runOnLoop } from "./process.ts";
import type { Loop, Scheduler } from "./scheduler.ts";
import type { Random } from "./random.ts";
import type { Trace } from "./trace.ts";

/** The dependencies of a {@linkcode SimHost}. */
export interface SimHostParts {
  /** The scheduler that provides virtual time. */
  readonly scheduler: Scheduler;
  /** The event loop of the owning process. */
  readonly loop: Loop;
  /** The clocks of its machine. */
  readonly clock: MachineClock;
  /** This incarnation's random stream. */
  readonly random: Random;
  /** The name of the machine. */
  readonly machine?: string;
  /** Returns the IP address of the machine with this name, if there is one. */
  readonly addressOf?: (name: string) => string | undefined;
  /** The trace of the run. */
  readonly trace: Trace;
  /** Called for every log line, in addition to tracing it. */
  readonly onLog?: (line: SimLogLine) => void;
  /** Called for every mark that the node passes. */
  readonly onMark?: (name: string) => void;
}

/** A line that a node logged. */
export interface SimLogLine {
  /** The incarnation that logged it: `"a"`, or `"a#2"` after a restart. */
  readonly node: string;
  /** The virtual time in ms. */
  readonly at: number;
  /** The log level. */
  readonly level: LogLevel;
  /** The log message. */
  readonly message: string;
  /** The structured fields. */
  readonly fields: LogFields;
}

/** Like `setInterval`, a period of 0 fires every millisecond. */
const minPeriodMs = 1;

/** A Host in virtual time. */
export class SimHost implements Host {
  static {
    bindMethods(this);
  }

  readonly #dependencies: SimHostParts;
  readonly #hub: EventHub;
  readonly #starvation = new StarvationMeter(() => this.processorTime());
  #timers = 0;
  /** The logger, which writes to the trace. */
  readonly log: Logger;

  /** Creates a host for one incarnation. */
  constructor(parts: SimHostParts) {
    this.#dependencies = parts;
    this.log = createLogger((level, message, fields) => this.#write(level, message, fields));
    this.#hub = new EventHub((topic, error) => {
      this.log.error("a subscriber threw", { topic, ...errorFields(error) });
    });
  }

  now(): number {
    return this.#dependencies.clock.monotonic;
  }

  wallTime(): number {
    return this.#dependencies.clock.wall;
  }

  processorTime(): number {
    return 0;
  }

  /** Returns the name of the simulated machine. */
  machineName(): string | undefined {
    return this.#dependencies.machine;
  }

  /** Resolves `localhost` and the names of the simulated machines. */
  lookUpName(name: string): Promise<readonly string[]> {
    const address = name === "localhost" ? "127.0.0.1" : this.#dependencies.addressOf?.(name);
    if (address !== undefined) return Promise.resolve([address]);
    const error = new Error(`no simulated machine is named "${name}"`);
    return Promise.reject(Object.assign(error, { code: "ENOTFOUND" }));
  }

  /** Rises while the node is paused again and again. */
  slowdown(): number {
    return this.#starvation.slowdown(this.now());
  }

  random(): number {
    return this.#dependencies.random.float();
  }

  randomBytes(length: number): Uint8Array<ArrayBuffer> {
    return this.#dependencies.random.bytes(length);
  }

  id(): string {
    return this.#dependencies.random.hex(32);
  }

  after(delayMs: number, run: () => void): Timer {
    return this.#arm(delayMs, undefined, run);
  }

  every(periodMs: number, run: () => void): Timer {
    const period = Math.max(minPeriodMs, periodMs);
    return this.#arm(period, period, run);
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return sleepOn(this, ms, signal);
  }

  barrier(): Promise<void> {
    return this.sleep(0);
  }

  /** Tells the listeners of `sim.onMark` that this node has passed a mark. */
  mark(name: string): void {
    const { loop, onMark } = this.#dependencies;
    if (loop.alive) onMark?.(name);
  }

  emit<T>(topic: Topic<T>, payload: NoInfer<T>): void {
    const { loop, trace, scheduler } = this.#dependencies;
    if (!loop.alive) return;
    trace.add(`${scheduler.now.toFixed(3)} ${loop.label} emit ${topic.id}`);
    runOnLoop(loop, () => this.#hub.emit(topic, payload));
  }

  on<T>(topic: Topic<T>, handler: (payload: T) => void): Disposable {
    return this.#hub.on(topic, handler);
  }

  #arm(delayMs: number, periodMs: number | undefined, run: () => void): Timer {
    if (!Number.isFinite(delayMs)) {
      throw new RangeError(`a delay must be a finite number of ms, not ${delayMs}`);
    }
    const { loop, clock, scheduler, trace } = this.#dependencies;
    const number = ++this.#timers;
    let due = clock.monotonic + Math.max(0, delayMs);
    let ended = !loop.alive;
    let event: Timer | undefined;
    const schedule = () => {
      event = scheduler.after(clock.toVirtual(due - clock.monotonic), arrive);
    };
    const arrive = () => {
      if (clock.monotonic < due) schedule(); // The clock has been slowed since the timer was armed.
      else loop.enter(fire);
    };
    const fire = () => {
      if (ended) return;
      trace.add(`${scheduler.now.toFixed(3)} ${loop.label} timer ${number}`);
      if (periodMs === undefined) ended = true;
      this.#starvation.timerFired(clock.monotonic - due, clock.monotonic);
      try {
        run();
      } catch (error) {
        this.log.error("a timer callback threw", errorFields(error));
      }
      if (periodMs === undefined || ended) return;
      due += periodMs;
      if (due < clock.monotonic) due = clock.monotonic + periodMs; // Missed periods are skipped.
      schedule();
    };
    if (!ended) schedule();
    return {
      [Symbol.dispose]: () => {
        ended = true;
        event?.[Symbol.dispose]();
      },
    };
  }

  #write(level: LogLevel, message: string, fields: LogFields): void {
    const { loop, trace, scheduler, onLog } = this.#dependencies;
    if (!loop.alive) return;
    const at = scheduler.now;
    trace.add(`${at.toFixed(3)} ${loop.label} ${level} ${message} ${render(fields)}`);
    onLog?.({ node: loop.label, at, level, message, fields });
  }
}

/**
 * Serializes fields for the trace. Stacks are omitted, because they depend on more than the node.
 */
function render(fields: LogFields): string {
  try {
    return JSON.stringify(fields, (key, value) => {
      if (key === "stack") return undefined;
      if (value instanceof Error) return errorFields(value);
      return typeof value === "bigint" ? String(value) : value;
    });
  } catch {
    return "(fields not serializable as JSON)";
  }
}
