/**
 * Records this node's rates for the dashboard's charts: the view `history`.
 *
 * Every five seconds it reads counters that the node keeps anyway, so calls pay nothing and no
 * message is sent. Samples are kept in memory only.
 */
import { z } from "zod";
import type { Host } from "../../../../core/mod.ts";

/** The time between two samples, in ms. */
export const stepMs = 5000;
/** The number of samples kept: 15 minutes. */
export const maxSamples = 180;
/** A sample lists only this many methods, the busiest. */
export const maxSampledMethods = 32;
/** After a longer interval the process was paused, which is recorded as a gap. */
const maxIntervalMs = 3 * stepMs;
/** How long a method counts as failing after an error, in ms. */
const failingMs = 60_000;

const time = z.number().min(-8e15).max(8e15);
const rate = z.number().min(0).max(1e18);

/** The view `history`. Rates are per second, averaged between `from` and `to`. */
export const historySchema = z.object({
  /** The node's wall-clock time, in ms. Sample times are relative to the same clock. */
  at: time,
  samples: z.array(z.object({
    from: time,
    to: time,
    callRate: rate,
    errorRate: rate,
    /** This node's share of the cluster's traffic: see {@linkcode Counters.linkBytes}. */
    byteRate: rate,
    /** CPU cores in use. */
    cpu: rate,
    /** The highest p99 latency of any method, over the last minute. */
    p99Ms: rate.optional(),
    /** `service/method` and its call rate. Idle methods are left out. */
    methods: z.array(z.tuple([z.string().max(511), rate])).max(maxSampledMethods),
  })).max(maxSamples),
});
/** The view `history`. */
export type NodeHistory = z.infer<typeof historySchema>;
/** The rates of one interval. */
export type Sample = NodeHistory["samples"][number];

/** The counters of a node at one moment. */
export interface Counters {
  /** By `service/method`. The runtime's own services are left out of the samples. */
  readonly methods: ReadonlyMap<
    string,
    { calls: number; errors: number; p99Ms?: number | undefined }
  >;
  /** By link id: bytes sent, plus bytes received from a hyphae, which records nothing itself. */
  readonly linkBytes: ReadonlyMap<string, number>;
}

type Clocks = Pick<Host, "now" | "wallTime" | "processorTime">;

/** A counter that went down was reset, and has counted from zero since. */
function increase(now: number, before = 0): number {
  return now >= before ? now - before : now;
}

/** Turns counters into a bounded series of rates. */
export class Sampler {
  readonly #host: Clocks;
  readonly #read: () => Counters;
  readonly #samples: Sample[];
  /** By `service/method`: the time of the last sample in which it had errors, if that is recent. */
  readonly #failedMs = new Map<string, number>();
  #last: Counters & { readonly nowMs: number; readonly cpuMs: number };

  /** @param samples Where samples are kept, with monotonic times. It may outlive the sampler. */
  constructor(host: Clocks, read: () => Counters, samples: Sample[]) {
    this.#host = host;
    this.#read = read;
    this.#samples = samples;
    this.#last = this.#snapshot();
  }

  /** Records the interval since the previous call. */
  sample(): void {
    const before = this.#last;
    const now = this.#last = this.#snapshot();
    this.#noteFailures(before, now);
    const intervalMs = now.nowMs - before.nowMs;
    if (intervalMs <= 0 || intervalMs > maxIntervalMs) return;
    const perSecond = (count: number) => Math.round(count * 1e5 / intervalMs) / 100;
    let calls = 0, errors = 0, bytes = 0, p99Ms: number | undefined;
    const methods: Sample["methods"] = [];
    for (const [name, it] of now.methods) {
      if (name.startsWith("mycnet.")) continue;
      const called = increase(it.calls, before.methods.get(name)?.calls);
      calls += called;
      errors += increase(it.errors, before.methods.get(name)?.errors);
      if (it.p99Ms !== undefined) p99Ms = Math.max(p99Ms ?? 0, it.p99Ms);
      if (called > 0) methods.push([name, perSecond(called)]);
    }
    for (const [id, total] of now.linkBytes) bytes += increase(total, before.linkBytes.get(id));
    this.#samples.push({
      from: before.nowMs,
      to: now.nowMs,
      callRate: perSecond(calls),
      errorRate: perSecond(errors),
      byteRate: Math.round(perSecond(bytes)),
      cpu: Math.round(perSecond(increase(now.cpuMs, before.cpuMs))) / 1000,
      p99Ms,
      methods: methods.sort((a, b) => b[1] - a[1]).slice(0, maxSampledMethods),
    });
    if (this.#samples.length > maxSamples) this.#samples.shift();
  }

  /** The samples, oldest first. A jump of the wall clock moves them all alike. */
  history(): NodeHistory {
    const at = this.#host.wallTime();
    const offsetMs = at - this.#host.now();
    const samples = this.#samples.map((it) => ({
      ...it,
      from: Math.round(it.from + offsetMs),
      to: Math.round(it.to + offsetMs),
    }));
    return { at, samples };
  }

  /** True if a method has failed within about the last minute. @param errors its count now. */
  hasFailedLately(name: string, errors: number): boolean {
    return this.#failedMs.has(name) || increase(errors, this.#last.methods.get(name)?.errors) > 0;
  }

  #noteFailures(before: Counters, now: Counters): void {
    const nowMs = this.#host.now();
    for (const [name, { errors }] of now.methods) {
      if (increase(errors, before.methods.get(name)?.errors) > 0) this.#failedMs.set(name, nowMs);
    }
    for (const [name, failedMs] of this.#failedMs) {
      if (nowMs - failedMs >= failingMs) this.#failedMs.delete(name);
    }
  }

  #snapshot() {
    return { ...this.#read(), nowMs: this.#host.now(), cpuMs: this.#host.processorTime() };
  }
}
