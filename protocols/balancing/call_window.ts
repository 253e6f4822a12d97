/**
 * Limits the calls that a busy peer has been sent and has not read yet.
 *
 * A process with too much to do reads its sockets too slowly. Calls then queue in the network's
 * buffers, where nobody can refuse them, and Raft, replication and answers wait behind them.
 *
 * A ping that follows some calls is answered when they have been read. Its pong says for how long
 * the peer has been behind with its work. Only that much of the ping's delay counts, so an idle peer
 * is never limited, whatever the network does. The limit then follows the rate of reading, as in TCP
 * Vegas (Brakmo, O'Malley and Peterson, 1994).
 */

/** The delay in the peer that the window aims at, in ms. */
const targetDelayMs = 100;
const minWindow = 8;
const pingsPerWindow = 4;
/** Without a limit, pings are at least this many calls and this many ms apart. */
const callsPerPing = 16;
const pingGapMs = 20;
/** A peer drops pongs if it owes many. So pings are limited, and repeated after this many ms. */
const maxPings = 8;
const repeatPingMs = 1000;
/** The limit ends when it has held back no call for this long, in ms. */
const liftMs = 2000;
/** Ids start over here. */
const maxPingId = 2 ** 30;

interface SentPing {
  readonly id: number;
  readonly sentMs: number;
  /** The number of calls sent before it. */
  readonly position: number;
  /** How many of those were not known to be read. */
  readonly unread: number;
}

/** The window of one link. */
export class CallWindow {
  readonly #pings: SentPing[] = [];
  #limit = Infinity;
  #sent = 0;
  #read = 0;
  #latest: SentPing = { id: 0, sentMs: -Infinity, position: 0, unread: 0 };
  #minRoundTripMs: number;
  #shrunkMs = -Infinity;
  #fullMs = -Infinity;

  /** Starts without a limit. `roundTripMs` is that of the path, as far as it is known. */
  constructor(roundTripMs: number = Infinity) {
    this.#minRoundTripMs = roundTripMs;
  }

  /** The most unread calls, or Infinity. */
  get limit(): number {
    return this.#limit;
  }

  /** True while further calls must wait. */
  get isFull(): boolean {
    return this.#sent - this.#read >= this.#limit;
  }

  /** Counts a call. Returns true if it is worth reading the clock for {@linkcode duePing}. */
  send(): boolean {
    return ++this.#sent % callsPerPing === 0 || this.#limit !== Infinity;
  }

  /** Returns the id of a ping that the caller must send now, behind its calls, if one is due. */
  duePing(nowMs: number): number | undefined {
    if (!this.#isPingDue(nowMs - this.#latest.sentMs)) return undefined;
    const id = (this.#latest.id + 1) % maxPingId;
    this.#latest = { id, sentMs: nowMs, position: this.#sent, unread: this.#sent - this.#read };
    if (this.#pings.push(this.#latest) > 2 * maxPings) this.#pings.shift();
    return id;
  }

  /** Handles a pong, whose sender has been behind for `busyMs`. Unknown ids are ignored. */
  answered(id: number, busyMs: number, nowMs: number): void {
    const index = this.#pings.findIndex((it) => it.id === id);
    if (index < 0) return;
    const { sentMs, position, unread } = this.#pings.splice(0, index + 1)[index]!;
    if (this.isFull) this.#fullMs = nowMs;
    this.#read = position;
    this.#minRoundTripMs = Math.min(this.#minRoundTripMs, nowMs - sentMs);
    const delayMs = Math.min(busyMs, nowMs - sentMs - this.#minRoundTripMs);
    const scale = (this.#minRoundTripMs + targetDelayMs) / (this.#minRoundTripMs + delayMs);
    if (delayMs <= targetDelayMs) {
      const grown = Math.min(unread, this.#limit) * (delayMs === 0 ? 2 : Math.min(2, scale));
      this.#limit = nowMs - this.#fullMs >= liftMs ? Infinity : Math.max(this.#limit, grown);
    } else if (sentMs >= this.#shrunkMs) {
      // The pings before the latest shrinking do not show its effect yet.
      const calls = this.#limit === Infinity ? (this.#sent - position) / 2 : this.#limit;
      this.#limit = Math.max(minWindow, calls * scale);
      this.#shrunkMs = this.#fullMs = nowMs;
    }
  }

  #isPingDue(passedMs: number): boolean {
    if (this.#pings.length >= maxPings) return passedMs >= repeatPingMs;
    if (this.isFull && (this.#pings.length === 0 || passedMs >= repeatPingMs)) return true;
    if (this.#limit === Infinity) return passedMs >= pingGapMs;
    return this.#sent - this.#latest.position >= this.#limit / pingsPerWindow;
  }
}
