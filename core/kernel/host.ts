/**
 * The `Host` interface, through which plugins reach time, timers, randomness, logging and events.
 *
 * A plugin never uses these directly, so it runs unchanged in the simulator, on virtual time and a
 * seed. The helpers below the interface are shared by all hosts.
 */
import { stackOf, textOf } from "@mycnet/protocols/text";
import { inCleanContext } from "./async_context.ts";
import { runCallback } from "./callback.ts";
import { codeOf } from "./errors.ts";
import { reasonOf } from "./reason.ts";

/** A running timer. Disposing it cancels it; disposing it twice is harmless. */
export interface Timer extends Disposable {}

/**
 * A named, typed event between plugins, exported by the module that emits it. There is no central
 * list. Inside one protocol, use a discriminated union instead.
 */
export interface Topic<T> {
  /** The topic's unique name, e.g. `"peers.up"`. */
  readonly id: string;
  /** Phantom: never set, carries the type of the payload. */
  readonly payload?: T;
}

/** Creates a topic. Topics are identified by name, so they survive a hot reload. */
export function topic<T>(id: string): Topic<T> {
  return { id };
}

/** Emitted by a stopping plugin that needs so many ms beyond the timeout, as to save its data. */
export const stopExtended: Topic<number> = topic("kernel.stop-extended");

/** Structured fields of a log line. Values must be JSON-like. */
export type LogFields = Readonly<Record<string, unknown>>;

/** The severity of a log line, lowest first. */
export type LogLevel = "debug" | "info" | "warn" | "error";

/** A structured logger. Keep messages constant, and put variable data in fields. */
export interface Logger {
  /** Logs detail for debugging. */
  debug(message: string, fields?: LogFields): void;
  /** Logs a normal event. */
  info(message: string, fields?: LogFields): void;
  /** Logs a problem that was handled. */
  warn(message: string, fields?: LogFields): void;
  /** Logs a problem that needs an operator's attention. */
  error(message: string, fields?: LogFields): void;
  /** Returns a child logger that adds these fields to each line. */
  with(fields: LogFields): Logger;
}

/** The memory that a process uses. */
export interface MemoryUsage {
  /** All of its resident memory, in bytes. */
  readonly residentBytes: number;
  /** What JavaScript objects and buffers take, with uncollected garbage, in bytes. */
  readonly heapBytes: number;
}

/** Access to the memory of a process. */
export interface ProcessMemory {
  /** Measures the memory in use. */
  measure(): MemoryUsage;
  /** Collects garbage and returns free memory to the system. It blocks the event loop. */
  collectGarbage(): void;
}

/** A plugin's access to time, timers, randomness, logging and events. All times are in ms. */
export interface Host {
  /** Returns monotonic time. Only differences between values are meaningful. */
  now(): number;
  /** Wall-clock time since the Unix epoch. It may jump in either direction. */
  wallTime(): number;
  /** Returns the CPU time used by all threads of this process. Constant in a simulation. */
  processorTime(): number;
  /** Measures the usable CPUs and memory, and the disk of `folder`. A simulation measures nothing. */
  resources?(
    folder?: string,
  ): { cpus?: number; memoryBytes?: number; diskBytes?: number } | undefined;
  /** Returns a name that all processes on this machine share, if one can be found. */
  machineName?(): string | undefined;
  /** The memory of this process. A simulation has none. */
  readonly memory?: ProcessMemory | undefined;
  /**
   * Returns the factor by which to stretch timeouts and retries, because this process has lately
   * had to wait for the CPU: 1 for a healthy process, and at most 8.
   */
  slowdown?(): number;
  /** Returns a random number in [0, 1). Not for secrets. */
  random(): number;
  /** Returns cryptographically secure random bytes (seeded in the simulator). */
  randomBytes(length: number): Uint8Array<ArrayBuffer>;
  /** A fresh random identifier, 32 lower-case hexadecimal digits. */
  id(): string;
  /**
   * Runs `run` once, after at least `delayMs`. It should not throw; errors are logged.
   * @param slackMs how much later it may run, to share a wake-up with another timer. Default 0.
   */
  after(delayMs: number, run: () => void, slackMs?: number): Timer;
  /**
   * Runs `run` every `periodMs` until disposed. Missed ticks are skipped. With a period of 3 s or
   * more, a tick may be up to 0.6 s late.
   */
  every(periodMs: number, run: () => void): Timer;
  /** Resolves after `ms`; rejects with the signal's reason as soon as it aborts. */
  sleep(ms: number, signal?: AbortSignal): Promise<void>;
  /**
   * Resolves after the work already queued on the event loop has run: due timers and other
   * barriers. It does not guarantee a socket poll, which a busy Deno does only once in 61 turns
   * (plugins/shared/network/input_budget.ts).
   */
  barrier(): Promise<void>;
  /**
   * Marks a narrow moment, such as the one between two steps of a commit, so that a simulation can
   * aim a fault at it. Only the simulator's host has this method: write `host.mark?.("name")`.
   */
  readonly mark?: ((name: string) => void) | undefined;
  /**
   * Returns the IP addresses of a host name, in place of the system's resolver. Only the simulator's
   * host has this method. It rejects with the code `ENOTFOUND` if no machine has that name.
   */
  readonly lookUpName?: ((name: string) => Promise<readonly string[]>) | undefined;
  /** The logger. In a plugin's scope, it adds the plugin's id to each line. */
  readonly log: Logger;
  /** Calls all subscribers synchronously, in subscription order. Their errors are logged. */
  emit<T>(topic: Topic<T>, payload: NoInfer<T>): void;
  /** Subscribes until disposed. */
  on<T>(topic: Topic<T>, handler: (payload: T) => void): Disposable;
}

/** The slack of background timers, in ms. It spans the gap between two of gossip's timers. */
export const backgroundSlackMs = 600;

/** Returns the slack of periodic work, in ms: none if it would be more than a fifth of the period. */
export function slackFor(periodMs: number): number {
  return periodMs >= 5 * backgroundSlackMs ? backgroundSlackMs : 0;
}

/** Sleeps on the host's clock. An abort cancels the timer and rejects with the signal's reason. */
export function sleepOn(
  host: Pick<Host, "after">,
  ms: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) return reject(signal.reason);
    const aborted = (): void => {
      timer[Symbol.dispose]();
      reject(signal!.reason);
    };
    const timer = host.after(ms, () => {
      signal?.removeEventListener("abort", aborted);
      resolve();
    });
    signal?.addEventListener("abort", aborted, { once: true });
  });
}

/**
 * Returns the result of `work`, or of `late()` after `limitMs`. A timeout does not cancel `work`.
 */
export async function raceTimeout<T>(
  host: Host,
  limitMs: number,
  work: Promise<T>,
  late: () => T,
): Promise<T> {
  const limit = Promise.withResolvers<T>();
  using _timer = host.after(limitMs, () => {
    try {
      limit.resolve(late());
    } catch (error) {
      limit.reject(error);
    }
  });
  return await Promise.race([work, limit.promise]);
}

interface Subscriber {
  readonly handler: (payload: unknown) => unknown;
  active: boolean;
}

/**
 * The topic subscriptions of one host. Emitting is synchronous, in subscription order, and does not
 * allocate. A subscriber added during an emit gets only later events, and one that is removed gets
 * no further events.
 */
export class EventHub {
  readonly #topics = new Map<string, readonly Subscriber[]>();
  readonly #failed: (topic: string, error: unknown) => void;

  /** Creates a hub. `failed` is called when a subscriber throws or rejects, and must not throw. */
  constructor(failed: (topic: string, error: unknown) => void) {
    this.#failed = failed;
  }

  /** Calls all subscribers of the topic synchronously. */
  emit<T>(topic: Topic<T>, payload: NoInfer<T>): void {
    const subscribers = this.#topics.get(topic.id);
    if (subscribers === undefined) return;
    for (const subscriber of subscribers) {
      if (!subscriber.active) continue;
      runCallback(
        () => inCleanContext(() => subscriber.handler(payload)),
        (error) => this.#failed(topic.id, error),
      );
    }
  }

  /** Subscribes until disposed. */
  on<T>({ id }: Topic<T>, handler: (payload: T) => void): Disposable {
    const subscriber: Subscriber = {
      handler: handler as (payload: unknown) => unknown,
      active: true,
    };
    this.#topics.set(id, [...(this.#topics.get(id) ?? []), subscriber]);
    return {
      [Symbol.dispose]: () => {
        if (!subscriber.active) return;
        subscriber.active = false;
        const rest = this.#topics.get(id)!.filter((other) => other !== subscriber);
        if (rest.length === 0) this.#topics.delete(id);
        else this.#topics.set(id, rest);
      },
    };
  }
}

/** Receives log lines. It should not throw; if it does, only that line is lost. */
export type LogSink = (level: LogLevel, message: string, fields: LogFields) => void;

/** Creates a logger that writes to a sink and adds `fields` to each line. */
export function createLogger(sink: LogSink, fields: LogFields = {}): Logger {
  const write = (level: LogLevel, message: string, more?: LogFields): void => {
    // A broken sink must not break the code that logs.
    runCallback(
      () => sink(level, message, more === undefined ? fields : { ...fields, ...more }),
      () => {},
    );
  };
  return {
    debug: (message, more) => write("debug", message, more),
    info: (message, more) => write("info", message, more),
    warn: (message, more) => write("warn", message, more),
    error: (message, more) => write("error", message, more),
    with: (more) => createLogger(sink, { ...fields, ...more }),
  };
}

/** Returns the log fields for a thrown value: its message, code (if any) and stack. */
export function errorFields(error: unknown): LogFields {
  const text = textOf(error);
  const stack = stackOf(error);
  const code = codeOf(error);
  return {
    error: reasonOf(error),
    ...(code === undefined ? {} : { code }),
    ...(stack === text ? {} : { stack }),
  };
}
