/**
 * Failure detection and round-trip measurement for one link.
 *
 * A check sends a ping and waits. Any received byte counts as a response. A timeout is a miss, and
 * the next check follows at once. `failureThreshold` consecutive misses make the link unhealthy, so
 * that it gets no new traffic. The link stays open, because a node with a blocked event loop is as
 * silent as a dead one but will still finish its requests. {@linkcode Progress} decides when
 * silence or a lack of progress has lasted too long.
 *
 * - Checks are frequent while messages flow, and less frequent otherwise.
 * - Round trips are smoothed as in RFC 6298 (alpha 1/8, beta 1/4). A path slower than the
 *   configured timeout uses SRTT + 4 RTTVAR instead.
 * - The health of the peer node is derived from all links to it (health.ts).
 * - A timer that fires much too late means that this process was paused, and the peer's bytes may
 *   still be unread. The wait then restarts, once per ping, before it counts as a miss.
 * - A process that is starved of CPU checks less often and waits longer, but at most twice: calls
 *   must still leave a dead peer before their deadline. Closing the link cannot be undone and costs
 *   a new handshake, so that waits for the whole slowdown.
 * - A link without traffic for a while is dormant. Any received frame then replaces a ping, so one
 *   end's pings, or Raft's heartbeats, serve both ends.
 * - On a dormant link the acceptor pings first. A seed then serves many links in one wake-up, at
 *   less than half the CPU time of being woken by each.
 */
import type { HealthStatus } from "../health.ts";
import type { LinkLimits } from "./types.ts";

// The time-out grows with the round trip, but not beyond this many times the configured one.
const maxTimeoutFactor = 10;
const activeForMs = 1000;
const trackedPings = 8;
/** The most by which a slowdown stretches the interval and timeout of a check. */
const maxCheckStretch = 2;
/** A link is dormant after this many ping intervals without traffic. */
const dormantAfterIntervals = 10;
/** One end of a dormant link waits this many times as long, so that their pings do not cross. */
const passiveFactor = 1.2;
/** A dormant link pings at least once in this many intervals, to keep its round trip current. */
const remeasureIntervals = 6;

/** The checks of one link, from the moment it is up. */
export class Liveness {
  /** The id of the latest ping; 0 before the first. */
  pingId = 0;
  /** The number of consecutive missed pings. */
  misses = 0;
  /**
   * True while the peer reports that it receives nothing from this side. A connection may break in
   * one direction only.
   */
  unheard = false;
  /** True if messages were sent without a timestamp. They count as traffic at the next timer. */
  sent = false;
  /** True if the current read has brought traffic; the machine then calls {@linkcode Liveness.traffic}. */
  received = false;
  /** True while pings are sent only after a silence. */
  dormant = false;
  /** The smoothed round trip in ms. */
  roundTripMs: number | undefined;
  /** See `LinkOptions.slowdown`. It applies from the next ping. */
  slowdown = 1;
  /** Tracks whether queued frames make progress. */
  readonly progress: Progress;
  readonly #limits: LinkLimits;
  readonly #hasExchanges: () => boolean;
  readonly #isAcceptor: boolean;
  // A plain array: for so few entries, a typed array's off-heap buffer would cost more.
  readonly #sentMs: number[] = new Array<number>(trackedPings).fill(NaN);
  #varianceMs = 0;
  #waiting = false;
  #waitSinceMs = 0;
  #heardSince = false;
  #graceUsed = false;
  /** The factor for the timeout of the current check, and for the interval after it. */
  #stretch = 1;
  #nextPingMs: number;
  #lastTrafficMs = -Infinity;
  /** When the link came up, or was last woken. */
  #upMs: number;
  /** When bytes last ended a silence in which a link that is not dormant would have missed a ping. */
  #gapEndMs = -Infinity;
  #heardMs: number;
  #pongMs = -Infinity;
  /** The first ping sent after a silence, until it or a later one is answered. */
  #probeId: number | undefined;
  /** True from a timer that fired a whole timeout late until bytes arrive. */
  #wasPaused = false;

  /**
   * The first check is due at once, so that the round trip is known early.
   * @param hasExchanges tells whether requests are in flight. A dormant link with any keeps the
   * normal interval.
   */
  constructor(
    limits: LinkLimits,
    nowMs: number,
    hasExchanges: () => boolean = () => false,
    isAcceptor = false,
  ) {
    this.#isAcceptor = isAcceptor;
    this.#hasExchanges = hasExchanges;
    this.#limits = limits;
    this.progress = new Progress(limits, nowMs);
    this.#nextPingMs = this.#upMs = this.#heardMs = nowMs;
  }

  /** When to call {@linkcode Liveness.timer}. */
  get nextMs(): number {
    return this.#waiting ? this.#waitSinceMs + this.#timeoutMs : this.#nextPingMs;
  }

  /** True once too many checks in a row have failed. */
  get silent(): boolean {
    return this.misses >= this.#limits.failureThreshold;
  }

  /**
   * True from the end of a silence until a ping sent after it is answered. What arrives meanwhile
   * may have been delayed for the whole silence. The pong follows all that the peer had sent by
   * then, including the resets of requests that it has given up.
   */
  get stale(): boolean {
    return this.#probeId !== undefined;
  }

  /** The health of the link. */
  get health(): HealthStatus {
    if (this.silent || this.unheard) return "unhealthy";
    return this.misses > 0 ? "degraded" : "healthy";
  }

  /** The reason that the link is not healthy. */
  get reason(): string | undefined {
    if (this.misses > 0) return `no response to ${this.misses} pings`;
    return this.unheard ? "the peer receives nothing from this node" : undefined;
  }

  /** Records that bytes arrived. Returns true if that ends a run of misses. */
  heard(nowMs: number = this.#heardMs): boolean {
    const { pingIntervalMs, pingTimeoutMs } = this.#limits;
    if (nowMs - this.#heardMs > pingIntervalMs + pingTimeoutMs) this.#gapEndMs = nowMs;
    // A paused process misses no pings, but what it reads next may be as old as the pause.
    if (!this.dormant && (this.#wasPaused || nowMs - this.nextMs > pingTimeoutMs)) {
      this.#probeId ??= this.pingId + 1;
    }
    this.#wasPaused = false;
    this.#heardMs = nowMs;
    this.#heardSince = true;
    if (this.misses === 0) return false;
    this.misses = 0;
    this.#probeId = this.pingId + 1;
    return true;
  }

  /**
   * Call it after a read. Returns true once after each silence, and if a dormant link would soon
   * have to measure its round trip. The caller must then send {@linkcode Liveness.pingId}.
   */
  probe(nowMs: number): boolean {
    const endsSilence = this.#probeId !== undefined && this.pingId < this.#probeId;
    if (!endsSilence && !this.#isRemeasureNear(nowMs)) return false;
    this.#startPing(nowMs);
    return true;
  }

  /** A ping that goes with a pong costs the peer no wake-up. */
  #isRemeasureNear(nowMs: number): boolean {
    if (!this.dormant || this.#waiting) return false;
    const { dormantPingIntervalMs = 0 } = this.#limits;
    return nowMs >= this.#waitSinceMs + (remeasureIntervals - 1) * dormantPingIntervalMs;
  }

  /** Records traffic in either direction, which makes checks more frequent for a while. */
  traffic(nowMs: number): void {
    this.#lastTrafficMs = nowMs;
    this.dormant = false;
    this.#pingBy(nowMs + this.#limits.activePingIntervalMs);
  }

  /**
   * Traffic arrived. A dormant link cannot tell whether a partition has delayed it, so after a long
   * silence the link is {@linkcode Liveness.stale}, as it is after missed pings.
   */
  receiving(): void {
    this.received = true;
    if (this.dormant && this.#heardMs - this.#gapEndMs < this.#limits.pingTimeoutMs) {
      this.#probeId ??= this.pingId + 1;
    }
  }

  /** Postpones dormancy, or ends it with a ping at once. */
  wake(nowMs: number): void {
    this.#upMs = nowMs;
    if (!this.dormant) return;
    this.dormant = false;
    this.#pingBy(nowMs);
  }

  /** Records that a message was sent, without a timestamp. */
  sending(): void {
    this.sent = true;
    if (!this.dormant) return;
    this.dormant = false;
    this.#pingBy(this.#heardMs + this.#limits.pingIntervalMs);
  }

  /**
   * Records that a background request was sent, so that a dormant link does not wait long for the
   * response.
   */
  expect(nowMs: number): void {
    this.#pingBy(nowMs + this.#limits.pingIntervalMs);
  }

  #pingBy(atMs: number): void {
    if (!this.#waiting && this.#nextPingMs > atMs) this.#nextPingMs = atMs;
  }

  /**
   * Handles a pong. Returns the round trip in ms, if the pong matches a recent ping and is a valid
   * sample of the path.
   */
  pong(id: number, nowMs: number): number | undefined {
    // One pause of the peer must not lengthen the timeout, and so hide its next failure. On a path
    // that has become slow, the probe after the silence is late too, and is measured.
    const spansSilence = id < (this.#probeId ?? 0) && this.roundTripMs !== undefined;
    if (id >= (this.#probeId ?? Infinity) && id <= this.pingId) this.#probeId = undefined;
    const slot = id % trackedPings;
    const sentMs = this.#sentMs[slot]!;
    if (id > this.pingId || id <= this.pingId - trackedPings || !(sentMs <= nowMs)) {
      return undefined;
    }
    this.#sentMs[slot] = NaN;
    this.#pongMs = nowMs;
    if (id === this.pingId) this.#checkPassed(nowMs);
    const tookMs = nowMs - sentMs;
    // The peer was busy, so the sample says nothing about the path.
    if (tookMs > this.#limits.failureThreshold * this.#timeoutMs) return undefined;
    if (!spansSilence) this.#measure(tookMs);
    return tookMs;
  }

  /**
   * Runs the timer. Returns true if the caller must send {@linkcode Liveness.pingId}.
   * @param late true if the timer fired much later than scheduled.
   */
  timer(nowMs: number, late: boolean): boolean {
    this.#wasPaused ||= !this.dormant && nowMs - this.nextMs > this.#limits.pingTimeoutMs;
    if (this.#waiting) {
      if (nowMs < this.nextMs) return false;
      if (this.#heardSince) this.#checkPassed(nowMs);
      else if (late && !this.#graceUsed) {
        this.#graceUsed = true;
        this.#stretch = 1;
        this.#waitSinceMs = nowMs;
        return false;
      } else {
        this.misses++;
        this.#waiting = false;
        this.#nextPingMs = nowMs;
      }
    }
    if (nowMs < this.#nextPingMs || this.#postpone(nowMs)) return false;
    this.#startPing(nowMs);
    return true;
  }

  /**
   * Decides whether the link is dormant, and if so postpones the next ping. Returns true if the
   * ping is not due yet.
   */
  #postpone(nowMs: number): boolean {
    const { pingIntervalMs, dormantPingIntervalMs = 0 } = this.#limits;
    const quietMs = nowMs - Math.max(this.#upMs, this.#lastTrafficMs);
    this.dormant = dormantPingIntervalMs > pingIntervalMs && !this.sent && !this.stale &&
      this.health === "healthy" && quietMs >= dormantAfterIntervals * pingIntervalMs;
    if (!this.dormant) return false;
    const silenceMs = this.#hasExchanges()
      ? pingIntervalMs * (this.#heardMs > this.#pongMs ? passiveFactor : 1)
      : dormantPingIntervalMs / (this.#isAcceptor ? passiveFactor : 1);
    this.#nextPingMs = Math.min(
      this.#heardMs + silenceMs,
      this.#waitSinceMs + remeasureIntervals * dormantPingIntervalMs,
    );
    return nowMs < this.#nextPingMs;
  }

  #startPing(nowMs: number): void {
    this.pingId++;
    this.progress.asked(nowMs);
    this.#sentMs[this.pingId % trackedPings] = nowMs;
    this.#waiting = true;
    this.#waitSinceMs = nowMs;
    this.#heardSince = false;
    this.#graceUsed = false;
    this.#stretch = Math.min(maxCheckStretch, Math.cbrt(this.slowdown));
  }

  /** True if the link has had no recent traffic. */
  idle(nowMs: number): boolean {
    return nowMs - this.#lastTrafficMs > activeForMs;
  }

  get #timeoutMs(): number {
    const { pingTimeoutMs } = this.#limits;
    const leastMs = this.#stretch * pingTimeoutMs;
    if (this.roundTripMs === undefined) return leastMs;
    const measured = this.roundTripMs + 4 * this.#varianceMs;
    return Math.min(Math.max(leastMs, measured), maxTimeoutFactor * pingTimeoutMs);
  }

  #checkPassed(nowMs: number): void {
    this.#waiting = false;
    const { pingIntervalMs, activePingIntervalMs } = this.#limits;
    const interval = this.idle(nowMs) ? pingIntervalMs : activePingIntervalMs;
    this.#nextPingMs = Math.max(nowMs, this.#waitSinceMs + this.#stretch * interval);
    if (this.dormant) this.#postpone(nowMs);
  }

  #measure(ms: number): void {
    if (this.roundTripMs === undefined) {
      this.roundTripMs = ms;
      this.#varianceMs = ms / 2;
    } else {
      this.#varianceMs += (Math.abs(this.roundTripMs - ms) - this.#varianceMs) / 4;
      this.roundTripMs += (ms - this.roundTripMs) / 8;
    }
  }
}

/** A stall may last this many times as long as the silence that makes a link unhealthy. */
const stallFactor = 10;

/**
 * Detects a link that makes no progress in either direction.
 *
 * {@linkcode Liveness} reports a silent peer quickly but never closes the link, because the peer
 * may be busy. It also counts any byte as a sign of life, because a large frame can take long on a
 * slow network. A peer that is dead, trickles bytes, or sends without reading could therefore hold
 * a link and its waiting callers forever.
 *
 * This class adds a second, generous limit. Within it, a complete frame must arrive after a ping,
 * and a pending write must complete. Large messages are fragmented into slices, so this requires
 * one slice in that time: a few kilobytes per second.
 */
export class Progress {
  /** Set by the machine when a complete frame arrives. */
  framed = true;
  readonly #stallTimeoutMs: number;
  #pingedMs: number;
  /** The number of buffers handed out, including the one being written. */
  #writes = 0;
  #writing = false;
  /** The value of `#writes` when `stall` last saw progress. */
  #seenWrites = 0;
  #seenMs: number;
  #graceUsed = false;

  /** Starts tracking when the link comes up. */
  constructor({ pingTimeoutMs, failureThreshold }: LinkLimits, nowMs: number) {
    this.#stallTimeoutMs = stallFactor * failureThreshold * pingTimeoutMs;
    this.#pingedMs = this.#seenMs = nowMs;
  }

  /** Records that output was handed out for writing. */
  taken(): void {
    this.#writes++;
    this.#writing = true;
  }

  /** Records that the write has completed. */
  written(): void {
    this.#writing = false;
  }

  /** Records that a ping was sent. A correct peer answers it with a frame. */
  asked(nowMs: number): void {
    if (!this.framed) return;
    this.framed = false;
    this.#pingedMs = nowMs;
  }

  /**
   * Returns the reason to close the link, if it has stalled. Call it on every timer.
   * @param late true if this process was paused. Input may still be unread, so the verdict is
   * postponed once.
   * @param slowdown multiplies the time that a stall may last.
   */
  stall(nowMs: number, late: boolean, slowdown = 1): string | undefined {
    if (!this.#writing || this.#writes !== this.#seenWrites) {
      this.#seenWrites = this.#writes;
      this.#seenMs = nowMs;
    }
    const reason = this.#stallReason(nowMs, slowdown * this.#stallTimeoutMs);
    const graced = reason !== undefined && late && !this.#graceUsed;
    this.#graceUsed = graced;
    return graced ? undefined : reason;
  }

  #stallReason(nowMs: number, timeoutMs: number): string | undefined {
    if (nowMs - this.#seenMs >= timeoutMs) {
      return "the peer is not reading: a write has been blocked for " +
        `${Math.round(nowMs - this.#seenMs)} ms`;
    }
    if (this.framed || nowMs - this.#pingedMs < timeoutMs) return undefined;
    return `the peer has not completed a frame in ${Math.round(nowMs - this.#pingedMs)} ms`;
  }
}
