/**
 * The real `Host`: the only file that reads clocks, sets timers, draws random numbers or writes the
 * log to the console. Everything else gets a `Host`, and so runs unchanged in the simulator.
 *
 * Platform timers need two corrections. A delay above 2^31-1 ms (24.8 days) would fire at once, so
 * long delays are split. A timer may fire a fraction of a millisecond early, and is then set again.
 *
 * The time and random numbers are read in a clean context, because a workflow's body has its own.
 */
import { textOf } from "@mycnet/protocols/text";
import { inCleanContext } from "./async_context.ts";
import { runCallback } from "./callback.ts";
import {
  createLogger,
  errorFields,
  EventHub,
  type Host,
  type Logger,
  type LogSink,
  slackFor,
  sleepOn,
  type Timer,
  type Topic,
} from "./host.ts";
import { printable, printableStack } from "./printable.ts";
import { StarvationMeter } from "./starvation.ts";

/** The longest delay that the platform's timers take, in ms. */
const maxDelayMs = 2 ** 31 - 1;
/** The limit of one `crypto.getRandomValues` call, in bytes. */
const randomChunkBytes = 65_536;
const idBytes = 16;
const idsAtOnce = 64;

/** Options of {@linkcode createHost}. */
export interface HostOptions {
  /** Receives log lines. Default: warnings and errors go to the console. */
  readonly log?: LogSink;
  /** Measures CPU time for {@linkcode Host.processorTime}. Default: it is not measured. */
  readonly processorTime?: () => number;
}

/** Creates a host that uses the real clock, timers and randomness. */
export function createHost(options: HostOptions = {}): Host {
  return new RealHost(createLogger(options.log ?? consoleSink), options.processorTime ?? (() => 0));
}

/** Writes warnings and errors, one line each, to standard error. */
const consoleSink: LogSink = (level, message, { stack, ...fields }) => {
  if (level !== "warn" && level !== "error") return;
  const parts = Object.entries(fields).map(([name, value]) => `${name}=${asText(value)}`);
  const line = printable([level.toUpperCase(), message, ...parts].join(" "));
  const hasStack = level === "error" && typeof stack === "string";
  console.error(hasStack ? `${line}\n${printableStack(stack)}` : line);
};

function asText(value: unknown): string {
  try {
    return typeof value === "string" ? value : JSON.stringify(value) ?? textOf(value);
  } catch {
    return textOf(value);
  }
}

class RealHost implements Host {
  readonly log: Logger;
  readonly processorTime: () => number;
  readonly #events: EventHub;
  readonly #starvation: StarvationMeter;
  readonly #timers: RealTimers;
  #idBytes = new Uint8Array();
  #nextIdAt = 0;

  constructor(log: Logger, processorTime: () => number) {
    this.log = log;
    this.processorTime = processorTime;
    this.#starvation = new StarvationMeter(processorTime);
    this.#timers = new RealTimers(this.#starvation);
    this.#events = new EventHub((topic, error) => {
      log.error("A subscriber threw", { topic, ...errorFields(error) });
    });
  }

  now(): number {
    return performance.now();
  }

  wallTime(): number {
    return RealDate.now();
  }

  slowdown(): number {
    return this.#starvation.slowdown(performance.now());
  }

  random(): number {
    return inCleanContext(drawRandom);
  }

  randomBytes(length: number): Uint8Array<ArrayBuffer> {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += randomChunkBytes) {
      inCleanContext(() => crypto.getRandomValues(bytes.subarray(at, at + randomChunkBytes)));
    }
    return bytes;
  }

  id(): string {
    // One call for many ids, since a call costs more than its bytes.
    if (this.#nextIdAt === this.#idBytes.length) {
      this.#idBytes = this.randomBytes(idsAtOnce * idBytes);
      this.#nextIdAt = 0;
    }
    const start = this.#nextIdAt;
    this.#nextIdAt += idBytes;
    return this.#idBytes.subarray(start, this.#nextIdAt).toHex();
  }

  after(delayMs: number, run: () => void, slackMs = 0): Timer {
    return this.#timers.add(delayMs, () => this.#run(run), slackMs);
  }

  every(periodMs: number, run: () => void): Timer {
    if (!(periodMs > 0 && periodMs <= maxDelayMs)) {
      throw new RangeError(
        `The period must be above 0 and at most ${maxDelayMs} ms, not ${periodMs}`,
      );
    }
    const slackMs = slackFor(periodMs);
    if (slackMs === 0) {
      const handle = setInterval(() => this.#run(run), periodMs);
      return { [Symbol.dispose]: () => clearInterval(handle) };
    }
    const startMs = performance.now();
    const tick = (): void => {
      timer = this.after(periodMs - (performance.now() - startMs) % periodMs, tick, slackMs);
      return run();
    };
    let timer = this.after(periodMs, tick, slackMs);
    return { [Symbol.dispose]: () => timer[Symbol.dispose]() };
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return sleepOn(this, ms, signal);
  }

  barrier(): Promise<void> {
    return new Promise((resolve) => setImmediate(resolve));
  }

  emit<T>(topic: Topic<T>, payload: NoInfer<T>): void {
    this.#events.emit(topic, payload);
  }

  on<T>(topic: Topic<T>, handler: (payload: T) => void): Disposable {
    return this.#events.on(topic, handler);
  }

  #run(run: () => void): void {
    runCallback(run, (error) => this.log.error("A timer callback threw", errorFields(error)));
  }
}

interface PendingTimer {
  readonly dueMs: number;
  readonly slackMs: number;
  readonly run: () => void;
  handle?: ReturnType<typeof setTimeout>;
}

/**
 * One-shot timers. Waking up costs an idle process more than the work that it then does, so a timer
 * with slack runs together with an exact one where it can. It has no platform timer of its own,
 * because in Deno 2.9 a cancelled one still wakes the process.
 */
class RealTimers {
  readonly #exact = new Set<PendingTimer>();
  readonly #flexible = new Set<PendingTimer>();
  /** The exact timer after which due flexible ones run. It fires before any of them is overdue. */
  #carrier: PendingTimer | undefined;
  #isPlanning = false;
  readonly #starvation: StarvationMeter;

  constructor(starvation: StarvationMeter) {
    this.#starvation = starvation;
  }

  add(delayMs: number, run: () => void, slackMs: number): Timer {
    const dueMs = performance.now() + delayMs;
    if (slackMs > 0) return this.#addFlexible(dueMs, run, slackMs);
    const timer: PendingTimer = { dueMs, slackMs, run };
    this.#arm(timer, delayMs);
    return { [Symbol.dispose]: () => this.#cancel(timer) };
  }

  #addFlexible(dueMs: number, run: () => void, slackMs: number): Timer {
    // Through a promise it keeps its own async context, and inherits no call or trace from its carrier.
    const { promise, resolve } = Promise.withResolvers<void>();
    let isCancelled = false;
    void promise.then(() => isCancelled || run());
    const timer: PendingTimer = { dueMs, slackMs, run: resolve };
    this.#flexible.add(timer);
    if (dueMs + slackMs < (this.#carrier?.dueMs ?? Infinity)) this.#planSoon();
    return {
      [Symbol.dispose]: () => {
        isCancelled = true;
        this.#cancel(timer);
      },
    };
  }

  #arm(timer: PendingTimer, leftMs: number): void {
    this.#exact.add(timer);
    const delayMs = Math.min(Math.max(Math.ceil(leftMs), 0), maxDelayMs);
    timer.handle = setTimeout(() => this.#fire(timer), delayMs);
  }

  #fire(timer: PendingTimer): void {
    const nowMs = performance.now();
    if (nowMs < timer.dueMs) return this.#arm(timer, timer.dueMs - nowMs);
    this.#starvation.timerFired(nowMs - timer.dueMs, nowMs);
    const isCarrier = timer === this.#carrier;
    this.#cancel(timer);
    timer.run();
    if (!isCarrier) return;
    for (const it of this.#flexible) if (it.dueMs <= nowMs && this.#flexible.delete(it)) it.run();
  }

  #cancel(timer: PendingTimer): void {
    clearTimeout(timer.handle);
    this.#exact.delete(timer);
    if (timer === this.#carrier) this.#planSoon();
    else if (this.#flexible.delete(timer) && this.#flexible.size === 0) this.#dropCarrier();
  }

  #dropCarrier(): void {
    const carrier = this.#carrier;
    this.#carrier = undefined;
    if (carrier?.run === nothing) this.#cancel(carrier);
  }

  /** Chooses the carrier once the current callback has set its own next timer. */
  #planSoon(): void {
    if (this.#isPlanning) return;
    this.#isPlanning = true;
    queueMicrotask(() => {
      this.#isPlanning = false;
      this.#dropCarrier();
      if (this.#flexible.size > 0) this.#carrier = this.#findCarrier();
    });
  }

  /** Returns the last exact timer that is early enough, or sets one. */
  #findCarrier(): PendingTimer {
    let limitMs = Infinity;
    for (const { dueMs, slackMs } of this.#flexible) limitMs = Math.min(limitMs, dueMs + slackMs);
    let best: PendingTimer | undefined;
    for (const it of this.#exact) {
      if (it.dueMs <= limitMs && it.dueMs > (best?.dueMs ?? -Infinity)) best = it;
    }
    if (best !== undefined) return best;
    const own = { dueMs: limitMs, slackMs: 0, run: nothing };
    this.#arm(own, limitMs - performance.now());
    return own;
  }
}

function nothing(): void {}

/** In a workflow's body, the global `Date` gives the run's recorded time. */
const RealDate = Date;

function drawRandom(): number {
  return Math.random();
}

/** The monotonic clock, for signal handlers that may run while a simulation replaces the global one. */
export const untrappedNow: () => number = performance.now.bind(performance);

// The project's only computed `import()`. A specifier from a configuration is unknown at build
// time, so `deno publish` warns (`unanalyzable-dynamic-import`), and the CI check allows that
// warning. All other imports are literal, so that `deno compile` and `deno bundle` include them.

/** Loads a module by an absolute specifier: `file:`, `npm:` or `jsr:`. */
export function importModule(specifier: string): Promise<unknown> {
  if (!("Deno" in globalThis) && specifier.startsWith("npm:")) {
    // Node.js knows only the installed version, by its bare name.
    return importModule(specifier.replace(/^npm:\/?(@?[^@]+)(?:@[^/]*)?/, "$1"));
  }
  if (/^(npm|jsr):/.test(specifier) && import.meta.url.includes("/node_modules/")) {
    // An npm package resolves imports as Node does, without these schemes. A data URL has them.
    const source = `export * as module from ${JSON.stringify(specifier)}`;
    return importModule(`data:text/javascript,${encodeURIComponent(source)}`)
      .then((it) => (it as { module: unknown }).module);
  }
  return import(specifier).catch((error) => {
    // Deno colours these messages even where they go to a file.
    // deno-lint-ignore no-control-regex -- a colour starts with the escape character.
    if (error instanceof TypeError) error.message = error.message.replace(/\x1b\[[\d;]*m/g, "");
    throw error;
  });
}

/**
 * Seeds the TLS library's random generator on another thread, by generating a key. Otherwise the
 * first handshake of a process blocks the event loop for about 50 ms.
 */
export async function seedTlsRandom(): Promise<void> {
  await crypto.subtle.generateKey({ name: "ECDSA", namedCurve: "P-256" }, false, ["sign"]);
}
