/**
 * Stripes parcels over several paths to one node, so that their bandwidths add up.
 *
 * A path delivers in order or fails, and its receipts count the delivered messages. They give its
 * bandwidth (bytes per busy time), its latency (of checks while idle) and its reliability (checks
 * not missed), which combine into its weight. Each path has a window of a few round trips, so
 * little is committed to a path that turns out to be slow.
 *
 * A parcel goes to the path that will deliver it first. If that path's window is full, a slower one
 * is used only if it beats the time to drain the whole queue (Lim et al., "ECF", CoNEXT 2017).
 *
 * A path misses a check only if it is overdue while another responds; if all are silent, the node
 * is at fault. Its parcels are then also sent on the other paths, and the first receipt counts. The
 * same applies when a path has held a parcel much longer than an idle path would need, since a
 * relay can be arbitrarily slow.
 */

/** Path selection and path health settings. */
export interface StripingConfig {
  /** Selects the path by earliest completion, weighted round robin, or fewest parcels in flight. */
  readonly strategy: "adaptive_bandwidth" | "weighted" | "least_connections";
  /**
   * The round-trip time above which a path is degraded, and the delay after which a receipt is
   * overdue, in ms.
   */
  readonly maxLatencyMs: number;
  /** The fraction of missed checks above which a path is degraded. */
  readonly maxLoss: number;
  /** Consecutive missed checks after which a path has failed. */
  readonly consecutiveFailures: number;
}

/** A unit of data to send. */
export interface Parcel {
  /** The size before packing, in bytes. */
  readonly size: number;
  /** If false, nothing waits for this parcel in particular, so any path with room may carry it. */
  readonly urgent: boolean;
  /** Returns the message. First calls happen in queue order. */
  pack(): Uint8Array;
  /**
   * Called once when the parcel has arrived.
   * @param isOnly false if it was sent on several paths.
   */
  arrived(isOnly: boolean): void;
}

/** The statistics of a path. */
export interface PathStatistics {
  /** The path's health. A degraded path has half its weight and window, a failed one none. */
  readonly health: "healthy" | "degraded" | "failed";
  /** The round trip without load, in ms. */
  readonly latencyMs: number;
  /** The path's share of the total weight, 0 to 1. */
  readonly share: number;
  /** Bytes delivered over the path. */
  readonly bytes: number;
}

/** The time in which a check's weight in the reliability decays to 1/e. */
const historyMs = 300_000;
/** The assumed rate of an unmeasured path, in bytes per ms: 20 Mbit/s. */
const assumedRate = 2500;
/** The minimum bytes in flight for a bandwidth sample. */
const minSampleBytes = 16 * 1024;
/** A path that was not measured for this long gets a parcel, however slow it was. */
const staleMs = 10_000;
/** Extra window beyond the round trips, to cover the time until the sender refills it. */
const slack = { ms: 30, leastBytes: 64 * 1024, mostBytes: 1024 * 1024 };
const maxWindowBytes = 8 * 1024 * 1024;

interface Entry<P> {
  readonly parcel: P;
  sends: number;
  isQueued: boolean;
  isDone: boolean;
}

/** A message in flight: a parcel, or a check if there is no entry. */
interface InFlightMessage<P> {
  readonly entry: Entry<P> | undefined;
  readonly bytes: number;
  readonly wasIdle: boolean;
  readonly sentMs: number;
}

class StripedPath<P> {
  readonly flights: InFlightMessage<P>[] = [];
  flightBytes = 0;
  arrivedBytes = 0;
  /** In bytes per ms. */
  rate = assumedRate;
  measuredMs = -Infinity;
  latencyMs = 0;
  /** When the wait for the next receipt began. */
  owingMs = 0;
  hasAnswered = false;
  misses = 0;
  /** Starts with 100 passed checks, so that one early miss is not a loss of 50 %. */
  checks = { made: 100, missed: 0 };
  /** Virtual time for weighted round robin. */
  turn = 0;
  readonly #sample = { ms: 0, bytes: 0 };
  /** Exponentially decayed sums of the samples. */
  readonly #past = { ms: 0, bytes: 0 };

  health({ consecutiveFailures, maxLatencyMs, maxLoss }: StripingConfig): PathStatistics["health"] {
    if (this.misses >= consecutiveFailures) return "failed";
    const isLossy = this.checks.missed > maxLoss * this.checks.made;
    return this.misses > 0 || isLossy || this.latencyMs > maxLatencyMs ? "degraded" : "healthy";
  }

  /** Returns the fraction of its normal load that the path gets; 0 while it is overdue. */
  load(config: StripingConfig): number {
    return this.misses > 0 ? 0 : this.health(config) === "healthy" ? 1 : 0.5;
  }

  weight(config: StripingConfig): number {
    const latency = 1 / (1 + this.latencyMs / config.maxLatencyMs);
    const reliability = 1 - this.checks.missed / this.checks.made;
    return this.rate * latency * reliability * this.load(config);
  }

  hasRoom(config: StripingConfig): boolean {
    const spare = Math.min(slack.mostBytes, Math.max(slack.leastBytes, this.rate * slack.ms));
    // Three round trips, so that the measured rate can grow even with half the window.
    const window = Math.min(maxWindowBytes, 3 * this.rate * this.latencyMs + spare);
    return this.flightBytes < window * this.load(config);
  }

  send(entry: Entry<P> | undefined, bytes: number, nowMs: number): void {
    const wasIdle = this.flights.length === 0;
    if (wasIdle) this.owingMs = nowMs;
    this.flights.push({ entry, bytes, wasIdle, sentMs: nowMs });
    this.flightBytes += bytes;
  }

  receive(count: number, nowMs: number): InFlightMessage<P>[] {
    const flights = this.flights.splice(0, count);
    const bytes = flights.reduce((sum, it) => sum + it.bytes, 0);
    const tookMs = nowMs - this.owingMs;
    if (flights[0]!.wasIdle && (bytes === 0 || this.latencyMs === 0)) {
      // A slow response may be due to a busy node, so the estimate falls at once but rises slowly.
      const isLower = this.latencyMs === 0 || tookMs < this.latencyMs;
      this.latencyMs += (tookMs - this.latencyMs) * (isLower ? 1 : 1 / 16);
    }
    const wasBusy = this.flightBytes >= minSampleBytes;
    this.flightBytes -= bytes;
    if (wasBusy) this.#measure(bytes, tookMs, nowMs);
    this.arrivedBytes += bytes;
    this.owingMs = nowMs;
    this.hasAnswered = true;
    this.misses = 0;
    return flights;
  }

  #measure(bytes: number, tookMs: number, nowMs: number): void {
    const sample = this.#sample;
    sample.bytes += bytes;
    sample.ms += tookMs;
    const goesOn = this.flightBytes >= minSampleBytes && sample.ms < 10 + this.latencyMs;
    if (goesOn || sample.bytes === 0) return;
    // Not a mean of rates: a receipt just after a late one would measure almost infinite bandwidth.
    const kept = nowMs - this.measuredMs > staleMs ? 0 : 0.75;
    const past = this.#past;
    past.bytes = past.bytes * kept + sample.bytes;
    past.ms = past.ms * kept + sample.ms;
    this.rate = past.bytes / Math.max(0.01, past.ms);
    this.measuredMs = nowMs;
    sample.bytes = sample.ms = 0;
  }
}

/**
 * Stripes the send queue for one node over several paths, each with a key `W`. Times are monotonic,
 * in ms.
 */
export class Striping<W, P extends Parcel = Parcel> {
  readonly #config: StripingConfig;
  readonly #paths = new Map<W, StripedPath<P>>();
  /** The queue as two stacks. The last entry of `#front` is sent next. */
  #front: Entry<P>[] = [];
  #back: Entry<P>[] = [];
  #queuedBytes = 0;
  #checkedMs = 0;
  #silentChecks = 0;

  /** Starts without paths. The configuration is read on each use. */
  constructor(config: StripingConfig) {
    this.#config = config;
  }

  /** Bytes waiting for a path. */
  get queuedBytes(): number {
    return this.#queuedBytes;
  }

  /** The estimated total bandwidth of the paths, in bytes per second. */
  get bandwidth(): number {
    let sum = 0;
    for (const way of this.#paths.values()) sum += way.weight(this.#config);
    return sum * 1000;
  }

  /** Consecutive checks without a response on any path. */
  get silentChecks(): number {
    return this.#silentChecks;
  }

  /** Returns the statistics of a path that was added. */
  figures(key: W): PathStatistics {
    const way = this.#paths.get(key)!;
    return {
      health: way.health(this.#config),
      latencyMs: way.latencyMs,
      share: way.weight(this.#config) * 1000 / (this.bandwidth || 1),
      bytes: way.arrivedBytes,
    };
  }

  /**
   * Adds a path; the caller sends a check on it now.
   * @param twin a path on the same route whose latency to start with, since the check queues behind
   * its traffic.
   */
  add(key: W, nowMs: number, twin: W = key): void {
    const way = new StripedPath<P>();
    way.latencyMs = this.#paths.get(twin)?.latencyMs ?? 0;
    way.send(undefined, 0, nowMs);
    if (this.#paths.size === 0) this.#checkedMs = nowMs;
    way.turn = Math.max(0, ...[...this.#paths.values()].map((it) => it.turn));
    this.#paths.set(key, way);
  }

  /** Removes a path. Its parcels in flight move to the other paths. */
  remove(key: W): void {
    const way = this.#paths.get(key);
    if (way !== undefined) this.#rescue(way);
    this.#paths.delete(key);
  }

  /** Queues a parcel. */
  push(parcel: P): void {
    this.#back.push({ parcel, sends: 0, isQueued: true, isDone: false });
    this.#queuedBytes += parcel.size;
  }

  /** Cancels matching parcels. They are not sent again and get no callback. */
  withdraw(matches: (parcel: P) => boolean): void {
    const sent = [...this.#paths.values()].flatMap((way) => way.flights.map((it) => it.entry));
    for (const entry of [...this.#front, ...this.#back, ...sent]) {
      if (entry !== undefined && matches(entry.parcel)) entry.isDone = true;
    }
  }

  /** Returns the next parcel and its path, or undefined until another method is called. */
  poll(nowMs: number): { readonly way: W; readonly parcel: P } | undefined {
    while (true) {
      if (this.#front.length === 0) [this.#front, this.#back] = [this.#back.reverse(), this.#front];
      const entry = this.#front.at(-1);
      if (entry === undefined) return undefined;
      const { parcel, isDone } = entry;
      const key = isDone ? undefined : this.#choose(entry, nowMs);
      if (key === undefined && !isDone) return undefined;
      this.#front.pop();
      this.#queuedBytes -= parcel.size;
      entry.isQueued = false;
      if (key === undefined) continue;
      const way = this.#paths.get(key)!;
      entry.sends++;
      way.turn += parcel.size / way.weight(this.#config);
      way.send(entry, parcel.pack().length, nowMs);
      return { way: key, parcel };
    }
  }

  /**
   * Records that `count` more messages arrived over a path.
   * @throws {RangeError} if they were not sent.
   */
  handleReceipt(key: W, count: number, nowMs: number): void {
    const way = this.#paths.get(key);
    if (way === undefined) return;
    if (!Number.isInteger(count) || count < 1 || count > way.flights.length) {
      throw new RangeError(
        `an acknowledgement for ${count} messages, with ${way.flights.length} in flight`,
      );
    }
    for (const { entry } of way.receive(count, nowMs)) {
      if (entry === undefined || entry.isDone) continue;
      entry.isDone = true;
      entry.parcel.arrived(entry.sends === 1);
    }
  }

  /**
   * Updates path health; call it periodically.
   * @returns the paths to send a check on now.
   */
  check(nowMs: number): W[] {
    const isHeard = [...this.#paths.values()].some((it) => it.hasAnswered);
    this.#silentChecks = isHeard ? 0 : this.#silentChecks + 1;
    const fading = Math.exp(Math.min(0, this.#checkedMs - nowMs) / historyMs);
    this.#checkedMs = nowMs;
    const due: W[] = [];
    for (const [key, way] of this.#paths) {
      const [oldest] = way.flights;
      const expectedMs = way.latencyMs + 2 * (oldest?.bytes ?? 0) / way.rate;
      const isMissed = isHeard && !way.hasAnswered && oldest !== undefined &&
        nowMs - way.owingMs > expectedMs + this.#config.maxLatencyMs;
      way.checks.made = way.checks.made * fading + 1;
      way.checks.missed = way.checks.missed * fading + Number(isMissed);
      if (isMissed && way.misses++ === 0 || isHeard && this.#isOutrun(way, nowMs)) {
        this.#rescue(way);
      }
      way.hasAnswered = false;
      if (way.flights.some((it) => it.entry === undefined)) continue;
      way.send(undefined, 0, nowMs);
      due.push(key);
    }
    return due;
  }

  #isOutrun(way: StripedPath<P>, nowMs: number): boolean {
    const oldest = way.flights.find(({ entry }) => entry?.isDone === false);
    if (oldest === undefined) return false;
    const lateMs = nowMs - oldest.sentMs - this.#config.maxLatencyMs;
    return this.#paths.values().some((it) =>
      it.flightBytes === 0 && it.misses === 0 && it.latencyMs + way.flightBytes / it.rate < lateMs
    );
  }

  #rescue(way: StripedPath<P>): void {
    for (const { entry } of way.flights.toReversed()) {
      if (entry === undefined || entry.isDone || entry.isQueued) continue;
      entry.isQueued = true;
      this.#front.push(entry);
      this.#queuedBytes += entry.parcel.size;
    }
  }

  #choose({ parcel, sends }: Entry<P>, nowMs: number): W | undefined {
    const config = this.#config;
    const { length } = parcel.pack();
    let chosen: W | undefined;
    let least = Infinity;
    let soonestMs = Infinity;
    for (const [key, way] of this.#paths) {
      if (way.misses > 0) continue;
      const finishMs = way.latencyMs + (way.flightBytes + length) / way.weight(config);
      soonestMs = Math.min(soonestMs, finishMs);
      if (!way.hasRoom(config)) continue;
      const isStale = way.flightBytes === 0 && nowMs - way.measuredMs > staleMs;
      if (isStale && sends === 0 && length >= minSampleBytes) return key;
      const cost = config.strategy === "adaptive_bandwidth"
        ? finishMs
        : config.strategy === "weighted"
        ? way.turn
        : way.flights.length;
      if (cost < least) [chosen, least] = [key, cost];
    }
    if (config.strategy !== "adaptive_bandwidth" || !parcel.urgent && sends === 0) return chosen;
    return least <= soonestMs + this.#queuedBytes * 1000 / this.bandwidth ? chosen : undefined;
  }
}
