/**
 * Limits the calls that a peer has been sent and has not read yet.
 *
 * A process that has more to do than it has time for reads its sockets too slowly. Calls then queue
 * in the buffers of the network, where nobody can refuse them, and where their deadlines do not
 * run. Replication, Raft and responses wait behind them. So that queue must stay short.
 *
 * A ping that follows some calls is answered when they have been read. Its round trip grows with
 * the queue and with the length of the peer's event loop turns, whatever work fills those, and not
 * with the time that a handler waits. There is no limit until a round trip is too long. The window
 * then follows the rate of reading (TCP Vegas: Brakmo, O'Malley and Peterson, 1994).
 */

/** The delay beyond the path's own round trip that the window aims at, in ms. */
const targetDelayMs = 100;
const minWindow = 8;
const pingsPerWindow = 4;
/** Without a limit, pings are at least this many calls and this many ms apart. */
const callsPerPing = 16;
const pingGapMs = 20;
/** Ids start over here. */
const maxPingId = 2 ** 30;
/** A peer drops pongs if it owes many. */
const maxPings = 8;
/** After this long, another ping makes up for a dropped pong, in ms. */
const repeatPingMs = 1000;
/**
 * A steady delay that lasts this long at the smallest window is the path's own, in ms. One that varies
 * comes from a busy process, which must not be sent more.
 */
const rebaseMs = 500;
/** It must also last for this many round trips. */
const rebaseTrips = 2.5;
/** The most by which a steady delay varies, in ms. */
const steadyMs = targetDelayMs / 2;
/** The limit ends when it has held back no call for this long, in ms. */
const liftMs = 2000;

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
  #pingCount = 0;
  #pingedAt = 0;
  #pingedMs = -Infinity;
  /** The round trip without a queue. */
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

  /** Counts a call. Returns true if enough have been sent to ask {@linkcode duePing}. */
  send(): boolean {
    this.#sent++;
    const unpinged = this.#sent - this.#pingedAt;
    // Asking costs a read of the clock, which most calls are spared while there is no limit.
    return this.#limit === Infinity
      ? unpinged % callsPerPing === 0
      : unpinged >= this.#callsPerPing;
  }

  /** Returns the id of a ping that the caller must send now, behind its calls, if one is due. */
  duePing(nowMs: number): number | undefined {
    const wasIdle = this.#pings.length === 0 && nowMs - this.#pingedMs >= liftMs;
    if (wasIdle && nowMs - this.#fullMs >= liftMs) this.lift();
    if (!this.#isPingDue(nowMs)) return undefined;
    const id = this.#pingCount++ % maxPingId;
    const unread = this.#sent - this.#read;
    this.#pings.push({ id, sentMs: nowMs, position: this.#sent, unread });
    if (this.#pings.length > 2 * maxPings) this.#pings.shift();
    this.#pingedAt = this.#sent;
    this.#pingedMs = nowMs;
    return id;
  }

  /** Handles a pong. Unknown ids are ignored. */
  answered(id: number, nowMs: number): void {
    const index = this.#pings.findIndex((it) => it.id === id);
    if (index < 0) return;
    const ping = this.#pings.splice(0, index + 1)[index]!;
    if (this.isFull) this.#fullMs = nowMs;
    this.#read = ping.position;
    const tookMs = nowMs - ping.sentMs;
    this.#baseMs = Math.min(this.#baseMs, tookMs);
    if (tookMs > this.#allowedMs) this.#late(ping, nowMs);
    else this.#timely(ping, nowMs);
  }

  /**
   * Notes when the peer last sent anything. If it is at work and a pong is overdue, the limit starts
   * without that pong, which may take seconds. A silent peer is left to the failure detector.
   */
  heard(atMs: number): void {
    const oldest = this.#pings[0];
    if (this.#limit !== Infinity || oldest === undefined) return;
    if (atMs - oldest.sentMs > this.#allowedMs) this.#shrink(oldest, atMs);
  }

  /** Ends the limit, and forgets the pings. */
  lift(): void {
    this.#limit = Infinity;
    this.#lateRun = undefined;
    this.#pings.length = 0;
  }

  get #allowedMs(): number {
    return this.#baseMs + targetDelayMs;
  }

  get #callsPerPing(): number {
    return this.#limit === Infinity ? callsPerPing : this.#limit / pingsPerWindow;
  }

  #isPingDue(nowMs: number): boolean {
    const unpinged = this.#sent - this.#pingedAt;
    const passedMs = nowMs - this.#pingedMs;
    if (this.isFull && (this.#pings.length === 0 || passedMs >= repeatPingMs)) return true;
    if (unpinged < this.#callsPerPing) return false;
    if (this.#pings.length >= maxPings) return passedMs >= repeatPingMs;
    return this.#limit !== Infinity || passedMs >= pingGapMs;
  }

  #timely({ sentMs, unread }: SentPing, nowMs: number): void {
    const tookMs = nowMs - sentMs;
    const hasNoQueue = tookMs - this.#baseMs < targetDelayMs / 4;
    const fitting = unread * (hasNoQueue ? 2 : Math.min(2, this.#allowedMs / tookMs));
    this.#lateRun = undefined;
    this.#limit = nowMs - this.#fullMs >= liftMs ? Infinity : Math.max(this.#limit, fitting);
  }

  #late(ping: SentPing, nowMs: number): void {
    // A smaller window shows only in later pings.
    if (ping.sentMs < this.#shrunkMs) return;
    if (this.#limit > minWindow) return this.#shrink(ping, nowMs);
    const tookMs = nowMs - ping.sentMs;
    const run = this.#lateRun;
    if (run === undefined || Math.abs(tookMs - run.tookMs) > steadyMs) {
      this.#lateRun = { sinceMs: nowMs, tookMs };
    } else if (nowMs - run.sinceMs >= Math.max(rebaseMs, rebaseTrips * tookMs)) {
      this.#baseMs = Math.min(tookMs, run.tookMs);
      this.#lateRun = undefined;
    }
  }

  /** Scales the window by how late a ping is. */
  #shrink({ sentMs, position }: SentPing, nowMs: number): void {
    const calls = this.#limit === Infinity ? (this.#sent - position) / 2 : this.#limit;
    this.#limit = Math.max(minWindow, calls * this.#allowedMs / (nowMs - sentMs));
    this.#shrunkMs = nowMs;
    this.#fullMs = nowMs;
  }
}
