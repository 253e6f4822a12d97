/**
 * Limits the calls that a busy peer has been sent and has not read yet.
 *
 * A process with too much to do reads its sockets too slowly. Calls then queue in the network's
 * buffers, where nobody can refuse them, and Raft, replication and answers wait behind them.
 *
 * A ping that follows some calls is answered when they have been read. Its pong says for how long
 * the peer has been behind with its work. Only that and this side's own such time can explain the
 * ping's delay as load, so idle nodes are never limited, whatever the network does. The limit then follows the rate of reading, as in TCP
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
/**
 * A delay that stays this steady for this long at the smallest window is not caused by the calls, but
 * by the path or by other work, in ms.
 */
const steadyMs = targetDelayMs / 2;
const steadyForMs = 500;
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
  /** The round trip without a queue of calls. */
  #baseMs: number;
  /** The current run of late pongs at the smallest window, with the first one's round trip. */
  #lateRun: { readonly sinceMs: number; readonly tookMs: number } | undefined;
  #shrunkMs = -Infinity;
  #fullMs = -Infinity;

  /** Starts without a limit. `roundTripMs` is that of the path, as far as it is known. */
  constructor(roundTripMs: number = Infinity) {
    this.#baseMs = roundTripMs;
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

  /** Handles a pong, of whose delay the two processes explain at most `busyMs`. Unknown ids are ignored. */
  answered(id: number, busyMs: number, nowMs: number): void {
    const index = this.#pings.findIndex((it) => it.id === id);
    if (index < 0) return;
    const { sentMs, position, unread } = this.#pings.splice(0, index + 1)[index]!;
    if (this.isFull) this.#fullMs = nowMs;
    this.#read = position;
    const tookMs = nowMs - sentMs;
    this.#baseMs = Math.min(this.#baseMs, tookMs);
    const delayMs = Math.min(busyMs, tookMs - this.#baseMs);
    if (delayMs <= targetDelayMs) {
      const hasNoQueue = delayMs < targetDelayMs / 4;
      const grown = Math.min(unread, this.#limit) *
        (hasNoQueue ? 2 : Math.min(2, this.#scaleFor(delayMs)));
      this.#limit = nowMs - this.#fullMs >= liftMs ? Infinity : Math.max(this.#limit, grown);
      this.#lateRun = undefined;
    } else if (this.#limit === minWindow) {
      this.#acceptSteadyDelay(tookMs, nowMs);
    } else if (sentMs >= this.#shrunkMs) {
      // The pings before the latest shrinking do not show its effect yet.
      this.#shrink(position, delayMs, nowMs);
    }
  }

  /**
   * Starts the limit if this side's own lag keeps a pong from being read. Without a limit, calls make
   * that lag grow for seconds.
   */
  lagging(busyMs: number, nowMs: number): void {
    const [oldest] = this.#pings;
    if (this.#limit !== Infinity || oldest === undefined) return;
    const delayMs = Math.min(busyMs, nowMs - oldest.sentMs - this.#baseMs);
    if (delayMs > targetDelayMs) this.#shrink(oldest.position, delayMs, nowMs);
  }

  #shrink(position: number, delayMs: number, nowMs: number): void {
    const calls = this.#limit === Infinity ? (this.#sent - position) / 2 : this.#limit;
    this.#limit = Math.max(minWindow, calls * this.#scaleFor(delayMs));
    this.#shrunkMs = this.#fullMs = nowMs;
  }

  /** Returns the factor on the calls in flight that would bring a delay to its target. */
  #scaleFor(delayMs: number): number {
    return (this.#baseMs + targetDelayMs) / (this.#baseMs + delayMs);
  }

  #acceptSteadyDelay(tookMs: number, nowMs: number): void {
    const run = this.#lateRun;
    if (run === undefined || Math.abs(tookMs - run.tookMs) > steadyMs) {
      this.#lateRun = { sinceMs: nowMs, tookMs };
    } else if (nowMs - run.sinceMs >= Math.max(steadyForMs, 2.5 * tookMs)) {
      this.#baseMs = Math.min(tookMs, run.tookMs);
    }
  }

  #isPingDue(passedMs: number): boolean {
    if (this.#pings.length >= maxPings) return passedMs >= repeatPingMs;
    if (this.isFull && (this.#pings.length === 0 || passedMs >= repeatPingMs)) return true;
    if (this.#limit === Infinity) return passedMs >= pingGapMs;
    return this.#sent - this.#latest.position >= this.#limit / pingsPerWindow;
  }
}
