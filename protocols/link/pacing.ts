/**
 * Limits the bytes of low priority that are in flight on a link.
 *
 * Priorities apply only to output that the link still holds. Deno's QUIC accepts over a megabyte at
 * once, which is ten seconds on a slow network, and a call would wait behind all of it.
 *
 * A pong confirms the bytes that were written before its ping, so every release can be the peer.
 * As in TCP Vegas, the window follows the delivery rate, and aims at a short queue.
 */

const minWindowBytes = 32 * 1024;
const maxWindowBytes = 16 * 1024 * 1024;
/** The queueing delay that the window aims at, beyond twice the round trip, in ms. */
const targetDelayMs = 50;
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
  #needsBase = false;

  /** @param written returns the number of bytes that the low lane has handed out. */
  constructor(now: () => number, written: () => number) {
    this.#now = now;
    this.#written = written;
  }

  /** True while the low lane must wait. */
  get isFull(): boolean {
    return this.#written() - this.#confirmed >= this.#windowBytes;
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
    // If the path has become longer, an outdated base would keep the window at its minimum.
    this.#needsBase = wasFull && position === this.#written();
    if (inFlight > 0) this.#resize(inFlight, tookMs);
  }

  #resize(inFlight: number, tookMs: number): void {
    const allowedMs = 2 * this.#baseMs + targetDelayMs;
    const fitting = inFlight * allowedMs / tookMs;
    const window = this.#windowBytes;
    this.#windowBytes = tookMs > allowedMs
      ? Math.max(minWindowBytes, window / 2, Math.min(window, fitting))
      : Math.min(maxWindowBytes, Math.max(window, Math.min(2 * inFlight, fitting)));
  }
}
