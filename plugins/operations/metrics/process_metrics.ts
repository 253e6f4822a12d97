/** The metrics of the process and its disk. Nodes that share a process report the same values. */
import process from "node:process";
import {
  type Databases,
  type Host,
  inCleanContext,
  type MetricFamily,
  type Timer,
} from "../../../core/mod.ts";
import { Histogram, histogramValue } from "../../shared/network/latency.ts";

/** The time between two samples of the event loop's delay, in ms. */
const sampleGapMs = 250;

/** Samples how late a timer fires, from its creation until it is disposed of. */
class EventLoopProbe implements Disposable {
  readonly delays: Histogram = new Histogram();
  readonly #host: Host;
  #timer: Timer;

  constructor(host: Host) {
    this.#host = host;
    this.#timer = this.#startSample();
  }

  [Symbol.dispose](): void {
    this.#timer[Symbol.dispose]();
  }

  #startSample(): Timer {
    const dueMs = this.#host.now() + sampleGapMs;
    return this.#host.after(sampleGapMs, () => {
      this.delays.record(Math.max(0, this.#host.now() - dueMs));
      this.#timer = this.#startSample();
    });
  }
}

/** Measures at each scrape. A node that nobody scrapes runs no timer. */
export class ProcessMetrics implements Disposable {
  readonly #host: Host;
  readonly #node: string;
  readonly #disks: Iterable<Databases>;
  #probe: EventLoopProbe | undefined;
  #isDisposed = false;

  constructor(host: Host, node: string, disks: Iterable<Databases>) {
    this.#host = host;
    this.#node = node;
    this.#disks = disks;
  }

  /** Returns the metrics for one scrape. */
  families(): MetricFamily[] {
    if (!this.#isDisposed) this.#probe ??= inCleanContext(() => new EventLoopProbe(this.#host));
    const { rss, heapUsed, external } = Deno.memoryUsage();
    const { user, system } = process.cpuUsage();
    const [disk] = this.#disks;
    const freeBytes = disk?.freeBytes?.();
    const labels = { node_id: this.#node };
    const family = (name: string, help: string, value: number | undefined): MetricFamily => ({
      name,
      help,
      type: name.endsWith("_total") ? "counter" : "gauge",
      read: () => value === undefined ? [] : [{ labels, value }],
    });
    return [
      family("mycnet_process_resident_memory_bytes", "The resident memory of the process.", rss),
      family(
        "mycnet_process_heap_bytes",
        "The memory of JavaScript objects and buffers, with uncollected garbage.",
        heapUsed + external,
      ),
      family(
        "mycnet_process_cpu_seconds_total",
        "The user and system CPU time of all threads.",
        (user + system) / 1e6,
      ),
      {
        name: "mycnet_process_event_loop_delay_seconds",
        help: `How late a timer fires, sampled every ${sampleGapMs} ms since the first scrape.`,
        type: "histogram",
        read: () => this.#probe ? [{ labels, value: histogramValue(this.#probe.delays) }] : [],
      },
      family("mycnet_disk_free_bytes", "The free space of the databases' disk.", freeBytes),
      family(
        "mycnet_disk_reserve_bytes",
        "The free space below which sessions, queues and workflows stop growing.",
        freeBytes === undefined ? undefined : disk.reserveBytes?.(),
      ),
    ];
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#probe?.[Symbol.dispose]();
  }
}
