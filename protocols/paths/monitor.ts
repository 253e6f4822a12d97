/** The health and the measurements of one path, derived from its probes. */

/** How links are assigned to paths. */
export type PathStrategy = "latency" | "round_robin" | "load" | "operation";

/** The settings of path monitoring and selection. Times are in ms. */
export interface PathSettings {
  /** How links are assigned to paths. */
  readonly strategy: PathStrategy;
  /** The time between probes, and between checks. */
  readonly checkInterval: number;
  /** The number of consecutive missed checks after which a path has failed. */
  readonly failureThreshold: number;
  /** The time over which a path gets its links back after a failure. */
  readonly recoveryTime: number;
  /** The period over which latency is measured. */
  readonly latencyInterval: number;
  /** The time between bandwidth measurements. */
  readonly bandwidthInterval: number;
  /** The period over which loss is measured. */
  readonly lossInterval: number;
  /** The time between runs of the route optimiser. */
  readonly optimizeInterval: number;
  /** The fraction by which another path must be better before links move to it. */
  readonly minImprovement: number;
}

/** A probe to send. */
export interface PathProbe {
  /** The id that the echo repeats. */
  readonly id: number;
  /** The number of padding bytes. */
  readonly padding: number;
}

const maxUnanswered = 64;
const maxSamples = 1024;
/** The weight of earlier periods in the loss, in checks. A short period alone is too noisy. */
const maxPastChecks = 200;
/** How long a path may take to connect before its checks count as missed, in ms. */
const connectGraceMs = 1000;
/** A bandwidth measurement is a train of padded probes, sized to occupy the path for `ms`. */
const train = { probes: 8, ms: 20, minPadding: 1024, maxPadding: 16 * 1024 };
/** The padding of the probes after a stall: enough to fill a packet, even a jumbo frame. */
const fullPacketPadding = 9000;
/** The delay that one lost packet causes: the minimum retransmission timeout of TCP, in ms. */
const retransmitMs = 200;
/** The message size for which paths are compared, in bytes. */
const typicalBytes = 4096;
/** Less traffic than this never counts as filling a path, in bytes per second. */
const minSaturatingRate = 1e6;
/** A path that fails again within this time recovers more slowly, in ms. */
const relapseMs = 60_000;

/** Tracks one path. A transport hides packet loss, so loss is measured as missed checks. */
export class PathMonitor {
  /** Identifies the path among those to one peer. */
  readonly key: string;
  /** True if the path goes through a relay. */
  readonly relayed: boolean;
  /** True from the last of too many missed checks until the next echo. */
  failed = false;
  /** Consecutive missed checks. */
  misses = 0;
  /**
   * True while a link on this path has missed a ping of its own. Until the path's first echo, that
   * is the only sign of a failure, because its channel may just be slow to connect.
   */
  hasSilentLink = false;
  /** True from a stall of a link on this path until a large probe is answered. */
  hasStalled = false;
  /** The number of echoes received. */
  echoes = 0;
  /** The median round trip of the last period, in ms. */
  latencyMs: number | undefined;
  /** The smoothed fraction of missed checks. */
  loss = 0;
  /** True once loss has been measured for a whole period. */
  measured = false;
  /** When the path has, or had, fully recovered from its last failure. */
  recoveredAtMs: number = -Infinity;
  readonly #settings: PathSettings;
  #unanswered: { readonly id: number; readonly sentMs: number; readonly padded: boolean }[] = [];
  #nextId = 0;
  #connected = false;
  #graceUntilMs: number;
  #heard = false;
  /** True while the links' own traffic fills the path. Its delays are then not measured. */
  #saturated = false;
  #recoveryMs = 0;
  #samples: number[] = [];
  #latencyFromMs: number;
  #checks = { made: 0, missed: 0, fromMs: 0 };
  #pastChecks = 0;
  #rates: number[] = [];
  #carried = 0;
  #train: { readonly lastId: number; readonly bytes: number } | undefined;
  #trainAtMs = -Infinity;

  /** Creates a monitor. The settings are read at each use, so they can change. */
  constructor(key: string, relayed: boolean, settings: PathSettings, nowMs: number) {
    this.key = key;
    this.relayed = relayed;
    this.#settings = settings;
    this.#graceUntilMs = nowMs + connectGraceMs;
    this.#latencyFromMs = this.#checks.fromMs = nowMs;
  }

  /** True if the path has answered and has not failed since. */
  get usable(): boolean {
    return this.echoes > 0 && !this.failed;
  }

  /** True if an echo has arrived since the last check. */
  get heard(): boolean {
    return this.#heard;
  }

  /** The highest of the last three bandwidth measurements, in bytes per second. */
  get bandwidth(): number | undefined {
    return this.#rates.length === 0 ? undefined : Math.max(this.#carried, ...this.#rates);
  }

  /** The expected time of a call on this path, in ms. */
  get costMs(): number {
    return (this.latencyMs ?? Infinity) + this.loss * retransmitMs +
      1000 * typicalBytes / (this.bandwidth ?? Infinity);
  }

  /** Returns the fraction of the links that the path may take back by now, 0 to 1. */
  allowance(nowMs: number): number {
    if (this.failed) return 0;
    return nowMs >= this.recoveredAtMs ? 1 : 1 - (this.recoveredAtMs - nowMs) / this.#recoveryMs;
  }

  /** Records the traffic of the links on this path. */
  carried(bytesPerSecond: number): void {
    // Probes get only a share of a busy path, so its traffic is a lower bound of its bandwidth.
    this.#carried = Math.round(bytesPerSecond);
    this.#saturated = bytesPerSecond > Math.max(minSaturatingRate, (this.bandwidth ?? 0) / 2);
  }

  /** Fails the path although it answers small probes. It may be dropping large packets. */
  stall(): void {
    this.failed = true;
    this.hasStalled = true;
    this.#unanswered = [];
    this.#train = undefined;
  }

  /** Records that the path has a channel for probes. */
  connected(): void {
    this.#connected = true;
  }

  /**
   * Records that the path has lost its channel.
   * @param expected true if the channel was put to another use, and is being replaced.
   */
  disconnected(expected: boolean, nowMs: number): void {
    this.#connected = false;
    this.#unanswered = [];
    this.#train = undefined;
    if (expected) this.#graceUntilMs = nowMs + connectGraceMs;
  }

  /** Returns the probes to send now. Call it once per check interval. */
  probes(nowMs: number): PathProbe[] {
    if (!this.#connected || this.#unanswered.length >= maxUnanswered) return [];
    if (this.hasStalled) {
      return this.#unanswered.length > 0 ? [] : [this.#probe(fullPacketPadding, nowMs)];
    }
    const due = nowMs - this.#trainAtMs >= this.#settings.bandwidthInterval;
    const idle = this.usable && this.#unanswered.length === 0;
    const probes = [this.#probe(0, nowMs)];
    if (!due || !idle) return probes;
    const fitting = Math.round((this.bandwidth ?? 0) * train.ms / 1000 / train.probes);
    const padding = Math.min(train.maxPadding, Math.max(train.minPadding, fitting));
    for (let i = 0; i < train.probes; i++) probes.push(this.#probe(padding, nowMs));
    this.#train = { lastId: this.#nextId, bytes: padding * train.probes };
    this.#trainAtMs = nowMs;
    return probes;
  }

  /** Records the echo of a probe. Unknown ids are ignored. */
  echo(id: number, nowMs: number): void {
    const at = this.#unanswered.findIndex((it) => it.id === id);
    if (at < 0) return;
    const { sentMs, padded } = this.#unanswered.splice(0, at + 1)[at]!;
    const tookMs = nowMs - sentMs;
    if (id === this.#train?.lastId) {
      const transferMs = Math.max(tookMs / 4, tookMs - (this.latencyMs ?? 0), 0.01);
      this.#rates = [...this.#rates.slice(-2), Math.round(1000 * this.#train.bytes / transferMs)];
    } else if (!padded && !this.failed && !this.#saturated && this.#samples.length < maxSamples) {
      this.#samples.push(tookMs);
    }
    this.latencyMs ??= tookMs;
    if (this.failed && this.echoes > 0) {
      const { recoveryTime } = this.#settings;
      const relapsed = nowMs - this.recoveredAtMs < relapseMs;
      this.#recoveryMs = relapsed ? Math.min(2 * this.#recoveryMs, 8 * recoveryTime) : recoveryTime;
      this.recoveredAtMs = nowMs + this.#recoveryMs;
    }
    this.echoes++;
    this.failed = false;
    this.hasStalled = false;
    this.misses = 0;
    this.#heard = true;
  }

  /**
   * Checks the path, half an interval after its probes.
   * @param peerAnswers true if any path was heard. Otherwise the peer is paused or unreachable,
   * which says nothing about this path.
   */
  check(peerAnswers: boolean, nowMs: number): void {
    const { checkInterval, failureThreshold } = this.#settings;
    const waitedMs = nowMs - (this.#unanswered[0]?.sentMs ?? nowMs);
    const overdue = this.#connected
      ? waitedMs > Math.max(checkInterval / 4, 1.5 * (this.latencyMs ?? connectGraceMs))
      : nowMs >= this.#graceUntilMs;
    const silent = overdue || this.echoes === 0 && this.hasSilentLink;
    const missed = peerAnswers && silent && !this.#heard;
    this.#heard = false;
    if (peerAnswers && !this.failed && !this.#saturated) {
      this.#checks.made++;
      if (missed) this.#checks.missed++;
    }
    if (missed && !this.failed && ++this.misses >= failureThreshold) {
      this.failed = true;
      // An outage is not packet loss.
      this.#checks.missed = Math.max(0, this.#checks.missed - this.misses);
    }
    this.#summarize(nowMs);
  }

  #summarize(nowMs: number): void {
    const { latencyInterval, lossInterval } = this.#settings;
    if (nowMs - this.#latencyFromMs >= latencyInterval) {
      const sorted = this.#samples.splice(0).sort((a, b) => a - b);
      this.latencyMs = sorted[sorted.length >> 1] ?? this.latencyMs;
      this.#latencyFromMs = nowMs;
    }
    const { made, missed, fromMs } = this.#checks;
    if (made < 10 || this.misses > 0) return;
    if (!this.measured) this.loss = missed / made;
    if (nowMs - fromMs < lossInterval) return;
    this.loss = (this.loss * this.#pastChecks + missed) / (this.#pastChecks + made);
    this.#pastChecks = Math.min(maxPastChecks, this.#pastChecks + made);
    this.measured = true;
    this.#checks = { made: 0, missed: 0, fromMs: nowMs };
  }

  #probe(padding: number, nowMs: number): PathProbe {
    const id = ++this.#nextId;
    this.#unanswered.push({ id, sentMs: nowMs, padded: padding > 0 });
    return { id, padding };
  }
}
