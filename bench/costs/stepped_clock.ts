/** A clock for nodes that do real I/O, which hides how busy the machine is. */
import { currentContext, inContext } from "../../core/kernel/async_context.ts";
import { type Host, sleepOn, type Timer } from "../../core/kernel/host.ts";
import { createHost } from "../../core/kernel/real_host.ts";

const stepMs = 10;
/** What each reading adds. Code that sees the same time twice would take it for virtual time. */
const readingMs = 1e-6;
/** A timer up to this length only lets other work run, so it fires on a stopped clock too. */
const maxPauseMs = 1;

interface PendingTimer {
  readonly dueMs: number;
  readonly run: () => void;
}

/**
 * Advances by one step at each tick of a real timer, however late that is. So when the process waits
 * for the CPU, no lease expires and no peer seems silent.
 */
export class SteppedClock {
  readonly #timers = new Set<PendingTimer>();
  readonly #ticker = setInterval(() => this.#step(), stepMs);
  readonly #startWallTime = Date.now();
  #nowMs = 0;

  /** Returns a host for one node. Its log is dropped. */
  createHost(): Host {
    const real = createHost({ log() {} });
    const host: Host = {
      now: () => this.#nowMs += readingMs,
      wallTime: () => this.#startWallTime + Math.floor(this.#nowMs),
      after: (delayMs, run) =>
        delayMs > maxPauseMs ? this.#after(delayMs, run) : this.#pause(real, delayMs, run),
      every: (periodMs, run) => this.#every(periodMs, run),
      sleep: (ms, signal) => sleepOn(host, ms, signal),
      processorTime: real.processorTime,
      random: real.random.bind(real),
      randomBytes: real.randomBytes.bind(real),
      id: real.id.bind(real),
      barrier: real.barrier.bind(real),
      emit: real.emit.bind(real),
      on: real.on.bind(real),
      log: real.log,
    };
    return host;
  }

  /** Resolves when this clock has advanced by `ms`. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#after(ms, resolve));
  }

  /** Ends the steps for good. */
  stop(): void {
    clearInterval(this.#ticker);
  }

  #after(delayMs: number, run: () => void): Timer {
    const context = currentContext();
    const timer = { dueMs: this.#nowMs + delayMs, run: () => inContext(context, run) };
    this.#timers.add(timer);
    return { [Symbol.dispose]: () => void this.#timers.delete(timer) };
  }

  #pause(real: Host, delayMs: number, run: () => void): Timer {
    const dueMs = this.#nowMs + delayMs;
    return real.after(delayMs, () => {
      // Otherwise a timer that finds itself early would set itself again for ever.
      this.#nowMs = Math.max(this.#nowMs, dueMs);
      run();
    });
  }

  #every(periodMs: number, run: () => void): Timer {
    const tick = (): void => {
      timer = this.#after(periodMs, tick);
      run();
    };
    let timer = this.#after(periodMs, tick);
    return { [Symbol.dispose]: () => timer[Symbol.dispose]() };
  }

  #step(): void {
    this.#nowMs += stepMs;
    const due = [...this.#timers].filter((it) => it.dueMs <= this.#nowMs);
    for (const timer of due.sort((a, b) => a.dueMs - b.dueMs)) {
      const isCancelled = !this.#timers.has(timer);
      this.#timers.delete(timer);
      if (!isCancelled) timer.run();
    }
  }
}
