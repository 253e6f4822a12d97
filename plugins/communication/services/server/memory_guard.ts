/**
 * Decides when a node is so close to its memory limit that it must refuse new work.
 *
 * It compares the resident memory of the process with the limit. Garbage is collected first, because
 * V8 does not know the limit, and collects nothing in a process that has stopped working.
 *
 * Calls prompt a measurement, and so does a timer, because a node that only replicates gets no calls.
 * That timer is frequent only while the node is busy and has used half of its limit, or is nearly
 * full. Work that is never refused, such as a backup or a new copy, then makes garbage quickly.
 *
 * Resident memory can stay high with little in use, because the allocator keeps what was freed. New
 * work would reuse that. So a shortage that lasts with little in use ends, and the next one begins
 * halfway to the limit, or after one more step of growth if that is later, but always below it.
 */
import {
  backgroundSlackMs,
  type HealthReport,
  type Host,
  LazyTimer,
  mebibyte,
  type MemoryUsage,
  type MetricFamily,
  RateLimitedLogger,
} from "../../../../core/mod.ts";

/** The shares of the limit from which garbage is collected, and from which work is refused. */
const collectShare = 0.8;
const refuseShare = 0.9;
/** The share from which work is refused even if little of the resident memory is in use. */
const maxRefuseShare = 0.98;
/** The share of the limit by which memory must grow for another collection, or fall for relief. */
const stepShare = 0.02;
/** The shortest time between two measurements, which take 0.1 ms, in ms. */
const measureGapMs = 10;
/** With this much memory left, as without a container, `busyGapMs` is soon enough. */
const ampleBytes = 2048 * mebibyte;
/** The longest time between measurements while memory is short or may become so, and otherwise. */
const busyGapMs = 100;
const idleGapMs = 5000;
/** A nearly full node measures as often as it can for this long after it was busy, in ms. */
const alertMs = 1000;
/** A heap that has changed by less between two measurements is idle, in bytes. */
const idleChangeBytes = 256 * 1024;
/**
 * Unless they are urgent, collections are at least this far apart, in ms, and take at most this
 * share of the time.
 */
const collectGapMs = 1000;
const maxCollectShare = 0.1;
/** After a shortage of this long, work in flight no longer explains it, in ms. */
const settleMs = 10_000;

/** What a caller or operator can do about a shortage. */
export const memoryRemedy: string =
  "Retry later. If it lasts, raise the node's memory limit or add nodes, and check that it runs " +
  "with the flags for its limit (docs/operations/memory-limit.md). " +
  "A restart returns memory that the allocator has kept.";

/** Watches the memory of a node. */
export class MemoryGuard implements Disposable {
  /** The limit in bytes, or Infinity. */
  limitBytes: number;
  /** The number of calls that were refused. */
  refused = 0;
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #timer: LazyTimer;
  readonly #nativeMemory: Iterable<() => number>;
  #refuseBytes: number;
  #usage: MemoryUsage = { residentBytes: 0, heapBytes: 0 };
  #measuredAtMs = -Infinity;
  /** When a measurement last found the heap changed. */
  #changedAtMs = -Infinity;
  /** The resident memory after the last collection. */
  #collectedBytes = 0;
  #nextCollectionMs = -Infinity;
  #alertUntilMs = -Infinity;
  /** When the shortage began, while there is one. */
  #shortSinceMs: number | undefined;

  /** @param nativeMemory see the slot of that name. */
  constructor(host: Host, limitBytes: number | undefined, nativeMemory: Iterable<() => number>) {
    this.#host = host;
    this.#nativeMemory = nativeMemory;
    this.#log = new RateLimitedLogger(host);
    this.limitBytes = limitBytes ?? Infinity;
    this.#refuseBytes = refuseShare * this.limitBytes;
    this.#timer = new LazyTimer(host, () => this.#review());
    this.#review();
  }

  /** Changes the limit, which may begin or end a shortage at once. */
  setLimit(limitBytes: number = Infinity): void {
    if (limitBytes === this.limitBytes) return;
    this.limitBytes = limitBytes;
    this.#refuseBytes = refuseShare * limitBytes;
    // Without a limit, nothing is measured that could end the shortage.
    if (limitBytes === Infinity && this.#shortSinceMs !== undefined) this.#endShortage();
    this.#review();
  }

  /** True if new work must be refused. */
  isShort(nowMs: number): boolean {
    const isAmple = this.limitBytes - this.#usage.residentBytes >= ampleBytes;
    if (nowMs - this.#measuredAtMs >= (isAmple ? busyGapMs : measureGapMs)) this.#review();
    return this.#shortSinceMs !== undefined;
  }

  /** The memory in use and its limit, for messages. */
  get usage(): string {
    const inMiB = (bytes: number) => Math.round(bytes / mebibyte);
    const limit = this.limitBytes === Infinity ? "" : ` of ${inMiB(this.limitBytes)}`;
    return `${inMiB(this.#usage.residentBytes)}${limit} MiB in use`;
  }

  health(): HealthReport {
    if (!this.isShort(this.#host.now())) return { status: "healthy" };
    const reason = `memory is short (${this.usage}), so new calls, jobs and runs are refused`;
    return { status: "degraded", reason };
  }

  metrics(): MetricFamily[] {
    return [{
      name: "mycnet_process_memory_limit_bytes",
      help: "The memory that the node may use.",
      type: "gauge",
      read: () => this.limitBytes === Infinity ? [] : [{ labels: {}, value: this.limitBytes }],
    }, {
      name: "mycnet_process_memory_short",
      help: "1 while the node refuses new work because it is close to its memory limit.",
      type: "gauge",
      read: () => [{ labels: {}, value: Number(this.isShort(this.#host.now())) }],
    }, {
      name: "mycnet_process_memory_refused_calls_total",
      help: "Calls that were refused because the node was close to its memory limit.",
      type: "counter",
      read: () => [{ labels: {}, value: this.refused }],
    }];
  }

  [Symbol.dispose](): void {
    this.#timer[Symbol.dispose]();
    this.#measuredAtMs = Infinity; // A late reading must not start another timer.
  }

  #review(): void {
    const nowMs = this.#host.now();
    this.#measuredAtMs = nowMs;
    const usage = this.limitBytes === Infinity ? undefined : this.#measure(nowMs);
    if (usage === undefined) return;
    const hasChanged = Math.abs(usage.heapBytes - this.#usage.heapBytes) >= idleChangeBytes;
    if (hasChanged) this.#changedAtMs = nowMs;
    // A measurement right after another, as for a health check, sees no change in a busy heap.
    const isBusy = nowMs - this.#changedAtMs < busyGapMs / 2;
    this.#usage = usage;
    this.#decide(nowMs);
    const isNearlyFull = usage.residentBytes >= collectShare * this.limitBytes;
    const mayBecomeShort = isNearlyFull || isBusy && usage.residentBytes >= this.limitBytes / 2;
    if (isNearlyFull && isBusy) this.#alertUntilMs = nowMs + alertMs;
    if (nowMs < this.#alertUntilMs) this.#timer.by(nowMs + measureGapMs);
    else if (mayBecomeShort) this.#timer.by(nowMs + busyGapMs);
    else this.#timer.by(nowMs + idleGapMs, backgroundSlackMs);
  }

  /** Begins or ends a shortage, by the latest measurement. */
  #decide(nowMs: number): void {
    const { residentBytes } = this.#usage;
    if (residentBytes < collectShare * this.limitBytes) {
      this.#refuseBytes = refuseShare * this.limitBytes;
    }
    if (this.#shortSinceMs === undefined) {
      if (residentBytes >= this.#refuseBytes) this.#beginShortage(nowMs);
      return;
    }
    if (residentBytes < this.#refuseBytes - stepShare * this.limitBytes) return this.#endShortage();
    const hasSettled = nowMs - this.#shortSinceMs >= settleMs;
    const maxRefuseBytes = maxRefuseShare * this.limitBytes;
    if (hasSettled && residentBytes < maxRefuseBytes && this.#liveBytes() < this.limitBytes / 2) {
      const halfwayBytes = (this.limitBytes - residentBytes) / 2;
      const roomBytes = Math.max(halfwayBytes, stepShare * this.limitBytes);
      this.#refuseBytes = Math.min(residentBytes + roomBytes, maxRefuseBytes);
      this.#endShortage();
    }
  }

  /** Returns the part of the resident memory that is known to be in use. */
  #liveBytes(): number {
    let bytes = this.#usage.heapBytes;
    for (const measure of this.#nativeMemory) bytes += measure();
    return bytes;
  }

  /** Measures the memory, after a collection if one is due. */
  #measure(nowMs: number): MemoryUsage | undefined {
    const { memory } = this.#host;
    if (memory === undefined) return undefined;
    const usage = memory.measure();
    if (usage.residentBytes < collectShare * this.limitBytes) {
      this.#collectedBytes = 0;
      return usage;
    }
    const hasGrown = usage.residentBytes >= this.#collectedBytes + stepShare * this.limitBytes;
    const mayHelp = hasGrown || this.#shortSinceMs !== undefined;
    // This close to the limit, a slow node is better than a killed one.
    const urgentBytes = (refuseShare + stepShare) * this.limitBytes;
    const isUrgent = hasGrown && usage.residentBytes >= urgentBytes;
    if (!isUrgent && (!mayHelp || nowMs < this.#nextCollectionMs)) return usage;
    memory.collectGarbage();
    const tookMs = this.#host.now() - nowMs;
    this.#nextCollectionMs = nowMs + Math.max(collectGapMs, tookMs / maxCollectShare);
    const collected = memory.measure();
    this.#collectedBytes = collected.residentBytes;
    return collected;
  }

  #beginShortage(sinceMs: number): void {
    this.#shortSinceMs = sinceMs;
    const fields = { usage: this.usage, remedy: memoryRemedy };
    this.#log.say("warn", "Memory is short; refusing new work.", fields, "short");
  }

  #endShortage(): void {
    this.#shortSinceMs = undefined;
    this.#log.say(
      "info",
      "Memory has recovered; accepting new work.",
      { usage: this.usage },
      "over",
    );
  }
}
