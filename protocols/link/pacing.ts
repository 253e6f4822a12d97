/**
 * Limits the bytes of low priority that are in flight on a link.
 *
 * Priorities apply only to output that the link still holds. A socket or a relay accepts up to a
 * megabyte at once, which is 8 s on a slow network, and a call would wait behind all of it.
 *
 * A pong confirms the bytes that were written before its ping, so every release can be the peer.
 * As in TCP Vegas, the window follows the delivery rate, and aims at a short queue.
 */

const minWindowBytes = 32 * 1024;
const maxWindowBytes = 16 * 1024 * 1024;
const minSliceBytes = 8 * 1024;
/** The queueing delay that the window aims at, beyond twice the round trip, in ms. */
const targetDelayMs = 50;
/** On a mobile link, it aims at so many times the jitter instead, which is no sign of a queue. */
const jitterFactor = 3;
const pingsPerWindow = 4;
const maxTrackedPings = 64;
/** The ids of the window's pings start here, far above those of health checks. */
const firstPingId = 2 ** 31;

interface SentPing {
  readonly id: number;
  readonly sentMs: number;
  /** The number of bytes written before it. */
  readonly position: number;
  /** How many of those were unconfirmed. */
  readonly inFlight: number;
}

/** The send window of the low lane. */
export class LowPriorityWindow {
  readonly #now: () => number;
  readonly #written: () => number;
  readonly #pings: SentPing[] = [];
  #windowBytes = minWindowBytes;
  #confirmed = 0;
  #pingedAt = 0;
  #pingCount = 0;
  /** The round trip without a queue of low priority. */
  #baseMs = Infinity;
  /** The mean difference of consecutive round trips, as in RFC 3550. A standing queue adds none. */
  #jitterMs = 0;
  #previousMs: number | undefined;
  #needsBase = false;

  /** @param written returns the number of bytes that the low lane has handed out. */
  constructor(now: () => number, written: () => number) {
    this.#now = now;
    this.#written = written;
  }

  /** The size of the window. */
  get bytes(): number {
    return this.#windowBytes;
  }

  /** True while the low lane must wait. */
  get isFull(): boolean {
    return this.#written() - this.#confirmed >= this.#windowBytes;
  }

  /** The bytes that the low lane may hand out next. A whole slice would overshoot a small window. */
  get sliceBytes(): number {
    if (this.isFull) return 0;
    const inFlight = this.#written() - this.#confirmed;
    return Math.max(minSliceBytes, Math.floor(this.#windowBytes - inFlight));
  }

  /** Returns the id of a ping that the caller must send now, if one is due. */
  duePing(): number | undefined {
    const unpinged = this.#written() - this.#pingedAt;
    if (!this.#needsBase && unpinged < this.#windowBytes / pingsPerWindow) return undefined;
    this.#needsBase = false;
    return firstPingId + this.#pingCount++ % firstPingId;
  }

  /** Records any ping. Those of health checks make up for a pong that the peer has dropped. */
  pinged(id: number): void {
    const position = this.#written();
    this.#pingedAt = position;
    this.#pings.push({ id, sentMs: this.#now(), position, inFlight: position - this.#confirmed });
    if (this.#pings.length > maxTrackedPings) this.#pings.shift();
  }

  /** Handles a pong. Unknown ids are ignored. */
  answered(id: number): void {
    const index = this.#pings.findIndex((it) => it.id === id);
    if (index < 0) return;
    const { sentMs, position, inFlight } = this.#pings.splice(0, index + 1)[index]!;
    const tookMs = this.#now() - sentMs;
    const wasFull = this.isFull;
    this.#confirmed = position;
    this.#baseMs = inFlight === 0 ? tookMs : Math.min(this.#baseMs, tookMs);
    this.#jitterMs += (Math.abs(tookMs - (this.#previousMs ?? tookMs)) - this.#jitterMs) / 16;
    this.#previousMs = tookMs;
    // If the path has become longer, an outdated base would keep the window at its minimum.
    this.#needsBase = wasFull && position === this.#written();
    if (inFlight > 0) this.#resize(inFlight, tookMs);
  }

  #resize(inFlight: number, tookMs: number): void {
    const allowedMs = 2 * this.#baseMs + Math.max(targetDelayMs, jitterFactor * this.#jitterMs);
    const fitting = inFlight * allowedMs / tookMs;
    const window = this.#windowBytes;
    this.#windowBytes = tookMs > allowedMs
      ? Math.max(minWindowBytes, window / 2, Math.min(window, fitting))
      : Math.min(maxWindowBytes, Math.max(window, Math.min(2 * inFlight, fitting)));
  }
}
