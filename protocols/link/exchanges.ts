/**
 * Tracks the in-flight requests and streams (exchanges) of one link.
 *
 * The dialler opens odd stream ids and the acceptor even ones; 0 means no stream. Ids increase,
 * wrap around, and skip ids in use.
 *
 * A stream has a flow control window in each direction. The sender may send an item while it has
 * any credit, so one item may overdraw the window by its own size and large items never starve. The
 * receiver keeps the same count, and so detects a violation at once. An empty item costs one byte,
 * so that the number of empty items is bounded too.
 */

/** The reason that a sender is blocked. */
export type WaitReason = "none" | "credit" | "room";

/** The state of one exchange. Objects are pooled, so keep the stream id instead of a reference. */
export class Exchange<Owner = undefined> {
  stream = 0;
  /** The message type of its request. */
  type = 0;
  /** The priority of its request; all its frames travel in that lane. */
  lane = 0;
  /** True if the peer opened it. */
  incoming = false;
  /** True while this side may send items. */
  sendOpen = false;
  /** True while the peer may send items. */
  receiveOpen = false;
  /** The bytes that this side may still send. */
  credit = 0;
  /** Bytes received for which the peer has not been granted credit yet. */
  unpaid = 0;
  /** The size of its request, if the peer sent it. */
  held = 0;
  /** Bytes consumed but not yet granted to the peer as credit. */
  owed = 0;
  /** The bytes that the peer may send beyond the link's default window. */
  widened = 0;
  waiting: WaitReason = "none";
  /** True once it has items, and so counts as a stream. */
  streaming = false;
  /** The position of the request in its output lane; -1 for an incoming request. */
  queuedAt = 0;
  /** The driver's state for this exchange; undefined until the driver sets it. */
  owner: Owner | undefined = undefined;
}

const maxPooled = 256;
// Well below 2^31, so that ids stay small integers, yet large enough that a late response does not
// match an id reused after a wrap.
const maxStreamId = 0x3fff_ffff;

/** Returns the credit that an item of `length` bytes consumes. */
export function itemCost(length: number): number {
  return length === 0 ? 1 : length;
}

/** The exchanges of one link. */
export class ExchangeTable<Owner = undefined> {
  /** The number of exchanges opened by this side. */
  outgoing = 0;
  /** The number of exchanges opened by the peer. */
  incoming = 0;
  /** The number of outgoing exchanges that are streams. */
  outgoingStreams = 0;
  /** The number of incoming exchanges that are streams. */
  incomingStreams = 0;
  /** The total size of the peer's unanswered requests. */
  heldBytes = 0;
  readonly #parity: number;
  readonly #maxId: number;
  readonly #byStream: StreamMap<Exchange<Owner>> = new StreamMap();
  readonly #pool: Exchange<Owner>[] = [];
  #next: number;

  /** @param parity 1 for the dialler, 0 for the acceptor. */
  constructor(parity: 0 | 1, maxId: number = maxStreamId) {
    this.#parity = parity;
    this.#maxId = maxId;
    this.#next = parity === 1 ? 1 : 2;
  }

  /** The number of exchanges in flight. */
  get size(): number {
    return this.#byStream.size;
  }

  /** Returns the exchange of a stream id, or undefined if none is in flight. */
  get(stream: number): Exchange<Owner> | undefined {
    return this.#byStream.get(stream);
  }

  /** True if a stream is one that the peer may open. */
  isPeers(stream: number): boolean {
    return stream !== 0 && (stream & 1) !== this.#parity;
  }

  /** Opens an outgoing exchange. The caller enforces the exchange limit, so a free id exists. */
  open(type: number, lane: number, upload: boolean, credit: number): Exchange<Owner> {
    let stream = this.#next;
    while (this.#byStream.get(stream) !== undefined) stream = this.#nextId(stream);
    this.#next = this.#nextId(stream);
    this.outgoing++;
    return this.#add(stream, type, lane, false, upload, true, credit);
  }

  /** Adds an exchange that the peer opened. */
  accept(
    stream: number,
    type: number,
    lane: number,
    upload: boolean,
    credit: number,
    size: number,
  ): Exchange<Owner> {
    this.incoming++;
    this.heldBytes += size;
    const exchange = this.#add(stream, type, lane, true, true, upload, credit);
    exchange.held = size;
    return exchange;
  }

  /** Counts an exchange as a stream. */
  markStreaming(exchange: Exchange<Owner>): void {
    exchange.streaming = true;
    if (exchange.incoming) this.incomingStreams++;
    else this.outgoingStreams++;
  }

  /** Removes an exchange that is expected to end. Follow with `release` or `putBack`. */
  take(stream: number): Exchange<Owner> | undefined {
    return this.#byStream.take(stream);
  }

  /** Restores an exchange that was taken but continues. */
  putBack(exchange: Exchange<Owner>): void {
    this.#byStream.set(exchange.stream, exchange);
  }

  /** Ends an exchange that was taken, and returns the object to the pool. */
  release(exchange: Exchange<Owner>): void {
    if (exchange.incoming) {
      this.incoming--;
      this.heldBytes -= exchange.held;
    } else this.outgoing--;
    if (exchange.streaming) {
      if (exchange.incoming) this.incomingStreams--;
      else this.outgoingStreams--;
    }
    exchange.owner = undefined;
    exchange.stream = 0;
    if (this.#pool.length < maxPooled) this.#pool.push(exchange);
  }

  /** Removes and releases an exchange. */
  remove(exchange: Exchange<Owner>): void {
    this.#byStream.take(exchange.stream);
    this.release(exchange);
  }

  /** Removes all exchanges. */
  clear(): void {
    this.#byStream.clear();
    this.#pool.length = 0;
    this.outgoing = 0;
    this.incoming = 0;
    this.outgoingStreams = 0;
    this.incomingStreams = 0;
    this.heldBytes = 0;
  }

  /** Returns the owners of the outgoing exchanges, in no particular order. */
  asked(): Owner[] {
    return this.all().filter(({ incoming }) => !incoming).map(({ owner }) => owner as Owner);
  }

  /** Returns all exchanges, in no particular order. */
  all(): Exchange<Owner>[] {
    return this.#byStream.values();
  }

  #nextId(stream: number): number {
    return stream + 2 > this.#maxId ? (this.#parity === 1 ? 1 : 2) : stream + 2;
  }

  #add(
    stream: number,
    type: number,
    lane: number,
    incoming: boolean,
    sendOpen: boolean,
    receiveOpen: boolean,
    credit: number,
  ): Exchange<Owner> {
    const exchange = this.#pool.pop() ?? new Exchange<Owner>();
    exchange.stream = stream;
    exchange.type = type;
    exchange.lane = lane;
    exchange.incoming = incoming;
    exchange.sendOpen = sendOpen;
    exchange.receiveOpen = receiveOpen;
    exchange.credit = credit;
    exchange.unpaid = 0;
    exchange.owed = 0;
    exchange.widened = 0;
    exchange.waiting = "none";
    exchange.streaming = false;
    exchange.queuedAt = -1;
    this.#byStream.set(stream, exchange);
    return exchange;
  }
}

const firstCapacity = 16;
// A larger table is released once it is empty, so that a burst does not hold memory permanently.
const keptCapacity = 1024;
const fibonacciMultiplier = 0x9e3779b1;

/**
 * A hash map keyed by stream id.
 *
 * Exchanges start and end at hundreds of thousands per second, with only a few in flight. The
 * built-in Map suits that badly: it keeps rebuilding its table, and each old table points to the
 * next. Once one table is promoted to the old generation, all later tables and their contents
 * survive until a major garbage collection. This map rebuilds its table only to grow.
 *
 * It uses open addressing with linear probing (Knuth, The Art of Computer Programming 3, 6.4,
 * algorithms L and R), and is at most half full. Removal shifts later entries back instead of
 * leaving tombstones. Fibonacci hashing spreads sequential ids. 0 is not a stream id, so it marks
 * an empty slot.
 * @internal
 */
export class StreamMap<T> {
  #streams: number[] = [];
  #values: (T | undefined)[] = [];
  #mask = 0;
  #shift = 0;
  #size = 0;

  /** Creates an empty map. */
  constructor() {
    this.#reset(firstCapacity);
  }

  /** The number of entries. */
  get size(): number {
    return this.#size;
  }

  /** Returns the value of a stream, or undefined. */
  get(stream: number): T | undefined {
    const streams = this.#streams;
    let slot = Math.imul(stream, fibonacciMultiplier) >>> this.#shift;
    for (let found; (found = streams[slot]!) !== 0;) {
      if (found === stream) return this.#values[slot];
      slot = slot + 1 & this.#mask;
    }
    return undefined;
  }

  /** Sets or replaces the value of a stream. */
  set(stream: number, value: T): void {
    if (this.#size * 2 > this.#mask) this.#grow();
    const streams = this.#streams;
    let slot = Math.imul(stream, fibonacciMultiplier) >>> this.#shift;
    for (let found; (found = streams[slot]!) !== 0 && found !== stream;) {
      slot = slot + 1 & this.#mask;
    }
    if (streams[slot] === 0) this.#size++;
    streams[slot] = stream;
    this.#values[slot] = value;
  }

  /** Removes and returns the value of a stream; undefined if there is none. */
  take(stream: number): T | undefined {
    const streams = this.#streams;
    const values = this.#values;
    const mask = this.#mask;
    let hole = Math.imul(stream, fibonacciMultiplier) >>> this.#shift;
    while (streams[hole] !== stream) {
      if (streams[hole] === 0) return undefined;
      hole = hole + 1 & mask;
    }
    const taken = values[hole];
    // Shift each following entry into the hole, unless that would put it before its home slot.
    for (let at = hole + 1 & mask; streams[at] !== 0; at = at + 1 & mask) {
      const home = Math.imul(streams[at]!, fibonacciMultiplier) >>> this.#shift;
      if ((at - home & mask) < (at - hole & mask)) continue;
      streams[hole] = streams[at]!;
      values[hole] = values[at];
      hole = at;
    }
    streams[hole] = 0;
    values[hole] = undefined;
    if (--this.#size === 0 && mask >= keptCapacity) this.#reset(firstCapacity);
    return taken;
  }

  /** Returns a copy of the values, in no particular order. */
  values(): T[] {
    return this.#values.filter((_, slot) => this.#streams[slot] !== 0) as T[];
  }

  /** Removes all entries. */
  clear(): void {
    this.#reset(firstCapacity);
  }

  #grow(): void {
    const streams = this.#streams;
    const values = this.#values;
    this.#reset(streams.length * 2);
    for (let slot = 0; slot < streams.length; slot++) {
      if (streams[slot] !== 0) this.set(streams[slot]!, values[slot] as T);
    }
  }

  #reset(capacity: number): void {
    this.#streams = new Array<number>(capacity).fill(0);
    this.#values = new Array<T | undefined>(capacity).fill(undefined);
    this.#mask = capacity - 1;
    this.#shift = 32 - Math.log2(capacity);
    this.#size = 0;
  }
}
