/**
 * The output of one link: queues messages in four lanes, one per priority, and hands them out in
 * slices.
 *
 * Each lane is FIFO. Control frames have their own lane, which goes before all others, so that
 * nothing queued later overtakes them. `take` returns the next bytes to write:
 *
 * - If all queued bytes fit in one slice and in one TCP send unit (a "piece"), it returns them all,
 *   the most urgent first. If only one lane has data, that lane's buffer is returned without a
 *   copy.
 * - Otherwise it returns one slice of the lane that the scheduler picks: either a closed chunk,
 *   unchanged, or part of a large frame and its neighbours, fragmented and compressed into one
 *   buffer.
 *
 * So an urgent frame waits for at most the slice being written, and a large frame cannot monopolize
 * the link. If a slice is slightly longer than a piece, its tail is held back and starts the next
 * slice. If nothing else is queued, the driver waits briefly before it sends the tail (`lingers`).
 *
 * A few of the buffers that the driver returns are pooled. Buffers much larger than recent output
 * are released (`settle`), and an idle link releases all of them. Otherwise every link would keep
 * its peak memory use.
 */
import { type Compressor, LargeFrame, maxSliceBytes } from "./fragment.ts";
import { laneCount } from "./prefix.ts";

/** The default slice size, in bytes. */
export const defaultSliceBytes: number = 64 * 1024;

// A slice's buffer has room for the prefix and the headers of its last frame too.
const slackBytes = 12 * 1024;
const minSliceBytes = 1024;
// The pool size: one buffer for each lane, and one for the write in progress.
const maxPooledBuffers = laneCount + 1;
// A chunk that fills this share of a slice is sent by itself: appending more is not worth a copy.
const fullShare = 0.5;
const none = new Uint8Array(0);
// `settle` keeps buffers up to this size, or up to `roomyFactor` times the largest recent
// output.
const minKeptBytes = 4 * 1024;
const oversizeFactor = 4;
// Control frames are mostly pings, so an idle link needs no more than this.
const controlBytes = 512;

/**
 * The unit that TCP hands to the network: 45 Ethernet packets, or slightly less than one loopback
 * packet. A slice with one 64 KiB body is a few bytes longer. Those bytes would form a second unit
 * that costs nearly as much as the first; avoiding it makes a stream of such slices a fifth faster.
 */
const tcpPieceBytes = 45 * 1448;
// The share of a slice that may be held back for the next slice. Urgent frames wait behind that
// tail too.
const overhangShare = 1 / 16;

// The size of a lane's first buffer.
const firstBytes = 4 * 1024;

/** Bodies of this size and more are not copied when they are queued; never more than a slice. */
export const referencedBytes: number = 16 * 1024;

/** A frame that is sent only after everything queued before it, in any lane. */
interface Epilogue {
  readonly frame: Uint8Array;
  readonly positions: readonly number[];
}

/** Queues and schedules the output of one link. */
export class FrameWriter {
  /** The lanes of messages by priority, the most urgent first. */
  readonly lanes: readonly OutputLane[];
  /** The lane of control frames: small and bounded, and written before anything else. */
  readonly control: OutputLane;
  /** The compressor for large bodies; undefined until both ends have agreed on compression. */
  compressor: Compressor | undefined;
  /** The size of a slice in bytes. */
  readonly sliceBytes: number;
  readonly #pieceBytes: number;
  // The maximum size of a chunk, and of output that is sent all at once.
  readonly #chunkBytes: number;
  readonly #overhangBytes: number;
  readonly #critical: OutputLane;
  readonly #high: OutputLane;
  readonly #normal: OutputLane;
  readonly #low: OutputLane;
  // All lanes, in the order in which they are written when everything fits.
  readonly #all: readonly OutputLane[];
  readonly #scheduler: LaneScheduler;
  readonly #waiting = (lane: number): boolean => !this.lanes[lane]!.empty;
  readonly #waitingAboveLow = (lane: number): boolean =>
    this.lanes[lane] !== this.#low && this.#waiting(lane);
  #pool: Uint8Array<ArrayBuffer>[] = [];
  // The length of the largest buffer returned since the last `settle`.
  #largest = 0;
  // Queued bytes outside the open chunks: lane queues, the epilogue and the held-back tail.
  #closedBytes = 0;
  // The tail held back from the last slice. It is the end of a frame, so it must be sent first.
  #tail: Uint8Array<ArrayBuffer> = none;
  #tailBytes = 0;
  readonly #epilogue: Epilogue[] = [];
  #epilogueBytes = 0;

  /**
   * Creates a writer, which allocates on its first frame.
   * @param pieceBytes the size that the network sends as one unit.
   */
  constructor(sliceBytes: number = defaultSliceBytes, pieceBytes: number = tcpPieceBytes) {
    this.sliceBytes = Math.min(maxSliceBytes, Math.max(minSliceBytes, sliceBytes));
    this.#pieceBytes = pieceBytes;
    this.#overhangBytes = Math.floor(this.sliceBytes * overhangShare);
    this.#scheduler = new LaneScheduler(this.sliceBytes);
    const source = {
      spare: (wanted: number) => this.#takePooled(wanted),
      closed: (bytes: number) => {
        this.#closedBytes += bytes;
      },
    };
    this.#chunkBytes = Math.min(this.sliceBytes, pieceBytes);
    this.control = new OutputLane(source, this.#chunkBytes, controlBytes);
    this.#critical = new OutputLane(source, this.#chunkBytes);
    this.#high = new OutputLane(source, this.#chunkBytes);
    this.#normal = new OutputLane(source, this.#chunkBytes);
    this.#low = new OutputLane(source, this.#chunkBytes);
    this.lanes = [this.#critical, this.#high, this.#normal, this.#low];
    this.#all = [this.control, ...this.lanes];
  }

  /** How many bytes are queued. */
  get bytes(): number {
    // Read several times per message, so the loop over the lanes is unrolled.
    return this.#closedBytes + this.control.length + this.#critical.length + this.#high.length +
      this.#normal.length + this.#low.length;
  }

  /** True if a critical frame, a control frame or the rest of a partly sent frame is queued. */
  get urgent(): boolean {
    return this.#tailBytes > 0 || !this.#critical.empty || !this.control.empty;
  }

  /** True if only the tail of the last frame is queued, which can wait to be batched. */
  get lingers(): boolean {
    return this.#tailBytes > 0 && this.bytes === this.#tailBytes;
  }

  /** Queues a frame to be sent after everything now queued in any lane. */
  last(frame: Uint8Array): void {
    this.#epilogue.push({ frame, positions: this.lanes.map((lane) => lane.position) });
    this.#epilogueBytes += frame.length;
    this.#closedBytes += frame.length;
  }

  /**
   * The next bytes to write, or undefined. The buffer is the caller's until given back.
   * @param lowBytes cuts large frames of low priority into smaller slices; 0 leaves that lane queued.
   */
  take(lowBytes: number = this.sliceBytes): Uint8Array<ArrayBuffer> | undefined {
    if (this.#epilogue.length > 0) this.#queueEpilogue();
    const bytes = this.bytes - this.#epilogueBytes;
    if (bytes === 0) return undefined;
    const skipsLow = lowBytes === 0 && !this.#low.empty;
    const fitsLow = this.#low.position - this.#low.taken <= lowBytes;
    if (bytes <= this.#chunkBytes && fitsLow) return this.#takeAll(bytes);
    if (!this.control.empty) return this.#takeSlice(this.control);
    if (skipsLow && this.#critical.empty && this.#high.empty && this.#normal.empty) {
      // A slice of the empty control lane is the held-back tail.
      return this.#tailBytes > 0 ? this.#takeSlice(this.control) : undefined;
    }
    const turn = this.#scheduler.next(skipsLow ? this.#waitingAboveLow : this.#waiting);
    const lane = this.lanes[turn]!;
    const { taken } = lane;
    const isCut = lane === this.#low && lane.line[0] instanceof LargeFrame;
    const output = this.#takeSlice(lane, isCut ? Math.min(lowBytes, this.sliceBytes) : undefined);
    this.#scheduler.took(turn, lane.taken - taken);
    return output;
  }

  /** Takes a buffer back for reuse. The caller must not touch it afterwards. */
  giveBack(buffer: Uint8Array<ArrayBuffer>): void {
    const spares = this.#pool;
    if (buffer.length > this.#largest) this.#largest = buffer.length;
    const whole = new Uint8Array(buffer.buffer);
    if (whole.length > this.sliceBytes + this.#overhangBytes + slackBytes) return;
    if (spares.length < maxPooledBuffers) {
      spares.push(whole);
      return;
    }
    const smallest = spares.reduce(
      (least, it, at) => it.length < spares[least]!.length ? at : least,
      0,
    );
    if (spares[smallest]!.length < whole.length) spares[smallest] = whole;
  }

  /** Releases buffers much larger than those returned since the last call. Call it periodically. */
  settle(): void {
    const maxBytes = Math.max(minKeptBytes, oversizeFactor * this.#largest);
    this.#largest = 0;
    if (this.#pool.some(({ length }) => length > maxBytes)) {
      this.#pool = this.#pool.filter(({ length }) => length <= maxBytes);
    }
    for (const lane of this.#all) if (lane.buffer.length > maxBytes) lane.trim();
  }

  /** Releases memory that an idle link does not need. */
  trim(): void {
    this.#pool = [];
    if (this.#tailBytes === 0) this.#tail = none;
    for (const lane of this.#all) lane.trim();
  }

  #takePooled(wanted: number): Uint8Array<ArrayBuffer> | undefined {
    const spares = this.#pool;
    // The most recently returned buffer is the most likely to be in the CPU cache.
    for (let at = spares.length - 1; at >= 0; at--) {
      if (spares[at]!.length < wanted) continue;
      return at === spares.length - 1 ? spares.pop() : spares.splice(at, 1)[0];
    }
    return undefined;
  }

  #takeAll(bytes: number): Uint8Array<ArrayBuffer> {
    this.#scheduler.reset();
    const lanes = this.#all;
    if (this.#closedBytes > this.#epilogueBytes) {
      const target = this.#buffer(bytes);
      let at = this.#writeTail(target);
      for (const lane of lanes) at = this.#copy(lane, target, at, this.sliceBytes - at);
      return target.subarray(0, at);
    }
    const first = lanes.find((lane) => lane.length > 0)!;
    // The common case: a single open chunk, which is sent without a copy.
    if (first.length === bytes) return first.takeOpen();
    first.reserve(bytes - first.length);
    const target = first.buffer;
    let at = first.length;
    first.takeOpen();
    for (const lane of lanes) {
      if (lane.length === 0) continue;
      target.set(lane.buffer.subarray(0, lane.length), at);
      at += lane.length;
      lane.copiedOpen();
    }
    return target.subarray(0, at);
  }

  /** Takes one slice from a lane. */
  #takeSlice(lane: OutputLane, sliceBytes: number = this.sliceBytes): Uint8Array<ArrayBuffer> {
    if (this.#tailBytes === 0) {
      const first = lane.line[0];
      if (first === undefined) return lane.takeOpen();
      if (first instanceof Uint8Array && first.length >= this.sliceBytes * fullShare) {
        lane.line.shift();
        this.#markTaken(lane, first.length);
        return first;
      }
    }
    const target = this.#buffer(this.sliceBytes);
    const end = this.#copy(lane, target, this.#writeTail(target), sliceBytes, sliceBytes);
    return target.subarray(0, end - this.#holdTail(target, end));
  }

  /** Holds back a short tail beyond the last full piece for the next slice. Returns its length. */
  #holdTail(target: Uint8Array, end: number): number {
    const over = end % this.#pieceBytes;
    if (over === 0 || over === end || over > this.#overhangBytes) return 0;
    if (this.#tail.length === 0) this.#tail = new Uint8Array(this.#overhangBytes);
    this.#tail.set(target.subarray(end - over, end));
    this.#tailBytes = over;
    this.#closedBytes += over;
    return over;
  }

  /** Writes the held-back tail at the start of `target`. Returns its length. */
  #writeTail(target: Uint8Array): number {
    const rest = this.#tailBytes;
    if (rest === 0) return 0;
    target.set(this.#tail.subarray(0, rest));
    this.#tailBytes = 0;
    this.#closedBytes -= rest;
    return rest;
  }

  /** Moves up to `room` bytes from a lane to `target`. Returns the end offset. */
  #copy(
    lane: OutputLane,
    target: Uint8Array,
    at: number,
    room: number,
    sliceBytes: number = this.sliceBytes,
  ): number {
    const { line } = lane;
    for (let entry: LaneEntry | undefined; room > 0 && (entry = line[0]) !== undefined;) {
      if (entry instanceof Uint8Array) {
        if (entry.length > room) return at;
        line.shift();
        target.set(entry, at);
        at += entry.length;
        room -= entry.length;
        this.#markTaken(lane, entry.length);
        this.giveBack(entry);
      } else {
        if (!entry.fits(room, sliceBytes)) return at;
        const { left } = entry;
        at = entry.cut(target, at, room, sliceBytes, this.compressor);
        if (entry.left === 0) line.shift();
        room -= left - entry.left;
        this.#markTaken(lane, left - entry.left);
      }
    }
    if (line.length > 0 || lane.length > room || lane.length === 0) return at;
    target.set(lane.buffer.subarray(0, lane.length), at);
    at += lane.length;
    lane.copiedOpen();
    return at;
  }

  #markTaken(lane: OutputLane, bytes: number): void {
    lane.taken += bytes;
    this.#closedBytes -= bytes;
  }

  /** Returns a buffer for a slice of `bytes`, with slack. */
  #buffer(bytes: number): Uint8Array<ArrayBuffer> {
    const wanted = bytes + this.#overhangBytes + slackBytes;
    return this.#takePooled(wanted) ?? new Uint8Array(wanted);
  }

  /** Moves epilogue frames into the control lane once everything before them has been taken. */
  #queueEpilogue(): void {
    const { lanes } = this;
    for (let next; (next = this.#epilogue[0]) !== undefined;) {
      const { frame, positions } = next;
      if (lanes.some((lane, at) => lane.taken < positions[at]!)) return;
      this.#epilogue.shift();
      this.#epilogueBytes -= frame.length;
      this.#closedBytes -= frame.length;
      const lane = this.control;
      lane.reserve(frame.length);
      lane.buffer.set(frame, lane.length);
      lane.length += frame.length;
    }
  }
}

/** The buffer pool of the lanes. */
export interface BufferSource {
  /** Takes a pooled buffer of at least `wanted` bytes, if there is one. */
  spare(wanted: number): Uint8Array<ArrayBuffer> | undefined;
  /** Reports that bytes moved from an open chunk to the queue. */
  closed(bytes: number): void;
}

/** A queue entry: a closed chunk, or a frame with a large body. */
export type LaneEntry = Uint8Array<ArrayBuffer> | LargeFrame;

/**
 * The ordered output queue of one priority.
 *
 * Frames are written directly into the open chunk, so small frames coalesce without allocation.
 * Writers reserve, write at `length`, then advance `length`; a write that throws in between has no
 * effect. A chunk that would exceed a slice, or what TCP sends as one unit, is closed and queued. A
 * frame with a large body is queued by reference (fragment.ts).
 *
 * A lane counts all bytes ever queued and taken. These positions show whether a frame, and
 * everything before it, may have been sent.
 */
export class OutputLane {
  /** The open chunk; only the bytes before `length` count. */
  buffer: Uint8Array<ArrayBuffer> = none;
  /** How many bytes the open chunk has. */
  length = 0;
  /** The entries queued before the open chunk. */
  readonly line: LaneEntry[] = [];
  /** The total number of bytes taken. */
  taken = 0;
  /** Bodies of at least this size are referenced, not copied. */
  readonly referencedBytes: number;
  readonly #sliceBytes: number;
  readonly #source: BufferSource;
  readonly #firstBytes: number;
  // Bytes ever queued before the open chunk.
  #before = 0;

  /**
   * Called by the writer.
   * @param first the size of the first buffer, in bytes.
   */
  constructor(source: BufferSource, sliceBytes: number, first: number = firstBytes) {
    this.#source = source;
    this.#firstBytes = first;
    this.#sliceBytes = sliceBytes;
    this.referencedBytes = Math.min(referencedBytes, sliceBytes);
  }

  /** The total number of bytes queued, which is the position of the next frame. */
  get position(): number {
    return this.#before + this.length;
  }

  /** True if nothing is queued. */
  get empty(): boolean {
    return this.length === 0 && this.line.length === 0;
  }

  /** Makes room for `bytes` more in the open chunk. */
  reserve(bytes: number): void {
    if (this.length + bytes > this.buffer.length) this.#makeRoom(bytes);
  }

  /** Queues a frame whose body is not copied. */
  refer(
    priority: number,
    version: number,
    type: number,
    prefix: Uint8Array,
    body: Uint8Array,
  ): void {
    const frame = new LargeFrame(priority, version, type, prefix, body);
    this.#close();
    this.line.push(frame);
    this.#before += frame.left;
    this.#source.closed(frame.left);
  }

  /** Takes the open chunk for sending. The next frame opens a new one. */
  takeOpen(): Uint8Array<ArrayBuffer> {
    const open = this.buffer.subarray(0, this.length);
    this.#before += this.length;
    this.taken += this.length;
    this.buffer = none;
    this.length = 0;
    return open;
  }

  /** Marks the open chunk's bytes as taken after they were copied. Its buffer is reused. */
  copiedOpen(): void {
    this.#before += this.length;
    this.taken += this.length;
    this.length = 0;
  }

  /** Releases the open chunk's buffer if it is empty. */
  trim(): void {
    if (this.length === 0) this.buffer = none;
  }

  #makeRoom(bytes: number): void {
    if (this.length > 0 && this.length + bytes > this.#sliceBytes) this.#close();
    const wanted = this.length + bytes;
    if (wanted <= this.buffer.length) return;
    const larger = this.#buffer(wanted);
    if (this.length > 0) larger.set(this.buffer.subarray(0, this.length));
    this.buffer = larger;
  }

  /** Returns a buffer no longer than a chunk may be: one slice, or one frame if that is larger. */
  #buffer(wanted: number): Uint8Array<ArrayBuffer> {
    const maxBytes = Math.max(wanted, this.#sliceBytes);
    const spare = this.#source.spare(wanted);
    if (spare !== undefined) return spare.length <= maxBytes ? spare : spare.subarray(0, maxBytes);
    const doubled = Math.max(this.#firstBytes, this.buffer.length * 2);
    return new Uint8Array(Math.max(wanted, Math.min(maxBytes, doubled)));
  }

  #close(): void {
    if (this.length === 0) return;
    this.line.push(this.buffer.subarray(0, this.length));
    this.#source.closed(this.length);
    this.#before += this.length;
    this.buffer = none;
    this.length = 0;
  }
}

/** Slices per round for high, normal and low. Critical is scheduled separately. */
export const laneWeights: readonly number[] = [0, 8, 4, 1];

/** Consecutive critical slices after which another lane gets a turn. */
export const criticalRun = 4;

/**
 * Schedules which lane sends the next slice.
 *
 * Critical goes first, so it waits for at most the slice being written. After a few consecutive
 * critical slices another lane gets one, which prevents starvation. High, normal and low share by
 * weight, using deficit round robin (Shreedhar and Varghese, 1995). Since slices differ in size,
 * the last slice of a turn may overdraw and is repaid in the next. Every waiting lane gets its
 * share of bytes in every round.
 */
export class LaneScheduler {
  readonly #quantum: number;
  readonly #deficit: number[] = [0, 0, 0, 0];
  #lane = 1;
  #criticalSlices = 0;

  /**
   * Creates a scheduler.
   * @param sliceBytes the quantum per round for a weight of one.
   */
  constructor(sliceBytes: number) {
    this.#quantum = sliceBytes;
    this.reset();
  }

  /** Clears all deficits, once the output is empty. */
  reset(): void {
    this.#deficit.fill(0);
    this.#lane = 1;
    this.#deficit[1] = this.#quantum * laneWeights[1]!;
    this.#criticalSlices = 0;
  }

  /** Returns the lane that sends next. At least one lane must be waiting. */
  next(waiting: (lane: number) => boolean): number {
    const others = waiting(1) || waiting(2) || waiting(3);
    if (waiting(0) && !(others && this.#criticalSlices >= criticalRun)) {
      this.#criticalSlices++;
      return 0;
    }
    this.#criticalSlices = 0;
    while (true) {
      const lane = this.#lane;
      if (!waiting(lane)) this.#deficit[lane] = Math.min(0, this.#deficit[lane]!);
      else if (this.#deficit[lane]! > 0) return lane;
      this.#lane = lane === laneCount - 1 ? 1 : lane + 1;
      this.#deficit[this.#lane]! += this.#quantum * laneWeights[this.#lane]!;
    }
  }

  /** Charges a lane for the bytes it sent. */
  took(lane: number, bytes: number): void {
    if (lane > 0) this.#deficit[lane]! -= bytes;
  }
}
