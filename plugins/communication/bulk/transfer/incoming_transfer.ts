/**
 * The receiving side of one transfer.
 *
 * The handler runs at once. It either throws, which the sender is told, or accepts from an offset
 * and reads. Items are digested on arrival and passed to the reader. Credit is returned as the
 * reader consumes them, so at most one window plus one item is buffered.
 *
 * Credit returns in large steps, and not at all for the last window. A slow reader would therefore
 * look stalled to the sender, so progress is reported separately.
 *
 * The trailer is verified before the reader's stream closes, so a reader that reaches the end has
 * exactly what was sent. The receipt is sent once the data has ended and the handler has resolved.
 */
import type { Principal } from "@mycnet/protocols/identity";
import {
  abortSafely,
  bindMethods,
  type BulkHandler,
  codeOf,
  encodeFailure,
  errorCodes,
  errorFields,
  type ExchangeLoss,
  failureOf,
  inCleanContext,
  type IncomingBulk,
  type IncomingExchange,
  type IncomingHandlers,
  type Logger,
  lossError,
  MycnetError,
} from "../../../../core/mod.ts";
import {
  decodeTrailer,
  difference,
  Digest,
  encodeOffset,
  encodeTrailer,
  type Head,
  type Trailer,
} from "./wire.ts";

/**
 * Extra credit on top of the link's 256 KiB window. Credit is returned in quarters of the total,
 * and each return wakes the sender. At 64 KiB per return that overhead dominates, and at 192 KiB
 * the two ends still stall occasionally. More than this gains nothing on loopback, and it allows 60
 * MB/s at a round trip of 25 ms.
 */
const widenedBytes = 1280 * 1024;
/** The minimum time between two reports of progress to the sender. */
const reportIntervalMs = 100;

interface IncomingTransferSetup {
  readonly log: Logger;
  readonly exchange: IncomingExchange;
  readonly name: string;
  readonly head: Head;
  /** Returns the monotonic time in ms. */
  now(): number;
  /** Resolves in the next turn of the event loop. */
  turn(): Promise<void>;
  /** Counts bytes that arrive. */
  received(bytes: number): void;
  /** Called when the transfer ends. `error` is undefined on success. */
  done(transfer: IncomingTransfer, error: unknown): void;
}

/** One incoming transfer. */
export class IncomingTransfer implements IncomingBulk, IncomingHandlers {
  static {
    bindMethods(this);
  }

  readonly from: Principal;
  readonly #setup: IncomingTransferSetup;
  readonly #abort = new AbortController();
  readonly #digest: Digest;
  #inflow: Inflow | undefined;
  #offset: number | undefined;
  #trailing = false;
  #trailer: Trailer | undefined;
  /** The digest of the received data. Set once all of it has arrived and been verified. */
  #receipt: Trailer | undefined;
  #resolved = false;
  #cancelledByReader = false;
  #moved = true;
  #idleTicks = 0;
  #reportedMs = -Infinity;
  #over = false;

  /** Nothing happens before {@linkcode run}. */
  constructor(setup: IncomingTransferSetup) {
    this.#setup = setup;
    this.from = setup.exchange.link.peer;
    this.#digest = new Digest(setup.head.sha256);
  }

  get name(): string {
    return this.#setup.name;
  }

  get total(): number | undefined {
    return this.#setup.head.total;
  }

  get metadata(): IncomingBulk["metadata"] {
    return this.#setup.head.metadata;
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Whether the transfer has ended. */
  get over(): boolean {
    return this.#over;
  }

  /** Runs the handler. Never throws. */
  run(handler: BulkHandler): void {
    let result: Promise<void>;
    try {
      result = Promise.resolve(inCleanContext(() => handler(this)));
    } catch (error) {
      result = Promise.reject(error);
    }
    result.then(() => this.#handled(), (error) => this.#refused(error));
  }

  accept(offset: number = 0): ReadableStream<Uint8Array<ArrayBuffer>> {
    const { head: { total }, exchange } = this.#setup;
    if (this.#offset !== undefined) {
      throw new MycnetError("invalid_argument", "the transfer was already accepted");
    }
    if (!Number.isSafeInteger(offset) || offset < 0 || (total !== undefined && offset > total)) {
      const most = total === undefined ? "" : ` to ${total}`;
      throw new MycnetError(
        "invalid_argument",
        `offset: must be an integer from 0${most}, got ${offset}`,
      );
    }
    this.#offset = offset;
    const inflow = this.#inflow = new Inflow({
      read: (bytes) => exchange.grant(bytes),
      asked: () => this.#noteProgress(),
      // The handler decides the outcome. Until then the sender gets no credit.
      cancelled: () => void (this.#cancelledByReader = true),
      turn: this.#setup.turn,
    });
    if (this.#over) inflow.fail(this.#abort.signal.reason);
    else {
      exchange.widen(widenedBytes);
      exchange.item(encodeOffset(offset));
    }
    return inflow.stream;
  }

  /** Called periodically. Fails the transfer after `ticks` calls without progress. */
  idle(ticks: number): void {
    this.#idleTicks = this.#moved ? 0 : this.#idleTicks + 1;
    this.#moved = false;
    if (this.#idleTicks < ticks) return;
    const who = this.#inflow?.waits || this.#offset === undefined || this.#receipt !== undefined
      ? "the receiver's handler made no progress"
      : "no data arrived from the sender";
    this.#fail(new MycnetError("deadline_exceeded", `${who} within the idle timeout`));
  }

  /** Aborts the transfer because this node is stopping. */
  stop(): void {
    if (this.#over) return;
    this.#setup.exchange.reset("shutting_down", "the receiving node is stopping or reloading");
    this.#finish(new MycnetError("closed", "this node is stopping or reloading"));
  }

  item(body: Uint8Array): void {
    this.#noteProgress();
    const { exchange, received, head } = this.#setup;
    if (this.#cancelledByReader) return;
    if (this.#offset === undefined || this.#trailer !== undefined) {
      this.#corrupted("received unexpected data");
      return;
    }
    if (this.#trailing) {
      this.#trailer = decodeTrailer(body);
      if (this.#trailer === undefined) this.#corrupted("malformed trailer");
      return;
    }
    if (body.length === 0) {
      this.#trailing = true;
      exchange.grant(0);
      return;
    }
    if (this.#resolved) {
      this.#fail(stoppedReading());
      return;
    }
    this.#digest.update(body);
    received(body.length);
    if (head.total !== undefined && this.#offset + this.#digest.bytes > head.total) {
      this.#corrupted(`received more than the announced ${head.total} bytes`);
      return;
    }
    this.#inflow!.push(body);
  }

  end(): void {
    if (this.#over || this.#cancelledByReader) return;
    if (this.#trailer === undefined) {
      this.#corrupted("the stream ended without a trailer");
      return;
    }
    const ours = this.#digest.finish();
    const differs = difference(this.#trailer, ours);
    if (differs !== undefined) {
      this.#corrupted(differs);
      return;
    }
    this.#receipt = ours;
    this.#inflow!.end();
    if (this.#resolved) this.#succeed(ours);
  }

  writable(): void {}

  closed(loss: ExchangeLoss): void {
    this.#finish(lossError(loss, `the transfer of "${this.name}" from "${this.from.id}"`));
  }

  /** Restarts the idle timeout at both ends. */
  #noteProgress(): void {
    this.#moved = true;
    const nowMs = this.#setup.now();
    if (nowMs - this.#reportedMs < reportIntervalMs) return;
    this.#reportedMs = nowMs;
    this.#setup.exchange.accept();
  }

  #handled(): void {
    if (this.#over) return;
    if (this.#offset === undefined) {
      this.#refused(new Error("the handler returned without accepting the transfer"));
    } else if (this.#inflow!.waits || this.#cancelledByReader) {
      this.#fail(stoppedReading());
    } else if (this.#receipt !== undefined) {
      this.#succeed(this.#receipt);
    } else {
      // The handler stopped after the expected byte count, before the trailer arrived.
      this.#resolved = true;
    }
  }

  #refused(error: unknown): void {
    if (this.#over) return;
    const code = codeOf(error);
    if (code === undefined || !Object.hasOwn(errorCodes, code)) {
      this.#setup.log.error("Transfer handler failed.", {
        name: this.name,
        from: this.from.id,
        ...errorFields(error),
      });
    }
    this.#fail(error);
  }

  #corrupted(why: string): void {
    this.#fail(new MycnetError("corrupted", `the transfer is corrupted: ${why}`));
  }

  #succeed(receipt: Trailer): void {
    this.#setup.exchange.respond(encodeTrailer(receipt));
    this.#finish(undefined);
  }

  #fail(error: unknown): void {
    if (this.#over) return;
    const hidden = `the handler of "${this.name}" failed; see the receiving node's log`;
    this.#setup.exchange.fail(encodeFailure(failureOf(error, hidden)));
    this.#finish(error);
  }

  #finish(error: unknown): void {
    if (this.#over) return;
    this.#over = true;
    const { done } = this.#setup;
    if (error === undefined) return done(this, undefined);
    // Verified data stays readable. Unverified data must not look complete.
    if (this.#receipt === undefined) this.#inflow?.fail(error);
    abortSafely(this.#abort, error, (thrown) => {
      this.#setup.log.error("Abort listener of a transfer threw.", errorFields(thrown));
    });
    done(this, error);
  }
}

function stoppedReading(): MycnetError {
  return new MycnetError("cancelled", "the receiver stopped reading before the end");
}

// The byte stream between the link and the reader of a transfer.
//
// Bytes are copied once, from the socket's buffer into the waiting reader's. A BYOB reader produces
// no garbage, which matters: at 1 GB/s, collecting a new buffer per chunk costs more than
// everything else here. Other readers get a newly allocated chunk per read.
//
// A chunk is delivered when it is full, or when an event loop turn brings no more data. So chunks
// are large under load, and a trickle is not delayed. Data that arrives while no read is pending
// waits in reusable buffers, bounded by the transfer's credit.

/** The largest chunk that a default (non-BYOB) reader gets. */
export const chunkBytes: number = 64 * 1024;
/** The minimum size of a backlog buffer: the size of one item from this implementation's sender. */
const heapBytes = 64 * 1024;
/**
 * Maximum spare backlog buffers: enough for a transfer's whole credit, which a socket may deliver
 * before the reader runs. With fewer, 2 GB/s causes twenty major garbage collections per second,
 * each a pause of milliseconds.
 */
const keptHeaps = 24;

interface InflowSetup {
  /** Called when bytes have been copied into the reader's buffer. */
  read(bytes: number): void;
  /** Called when the reader pulls. */
  asked(): void;
  /** Called when the reader cancels. */
  cancelled(): void;
  /** Resolves in the next turn of the event loop. */
  turn(): Promise<void>;
}

/** A backlog buffer. The unread bytes are between `from` and `to`. */
interface Backlog {
  readonly bytes: Uint8Array<ArrayBuffer>;
  from: number;
  to: number;
}

/** Buffers the bytes of one transfer and exposes them as a byte stream. */
export class Inflow {
  readonly stream: ReadableStream<Uint8Array<ArrayBuffer>>;
  readonly #setup: InflowSetup;
  #controller!: ReadableByteStreamController;
  #backlogs: Backlog[] = [];
  #spare: Backlog[] = [];
  /** The buffer of the pending read. `#filled` bytes of it are filled. */
  #view: Uint8Array | undefined;
  #filled = 0;
  #turning = false;
  #ended = false;
  #over = false;

  constructor(setup: InflowSetup) {
    this.#setup = setup;
    this.stream = new ReadableStream({
      type: "bytes",
      autoAllocateChunkSize: chunkBytes,
      start: (controller) => void (this.#controller = controller),
      pull: () => this.#pull(),
      cancel: () => this.#cancelled(),
    });
  }

  /** Whether there are buffered bytes that the reader has not requested. */
  get waits(): boolean {
    return this.#backlogs.length > 0;
  }

  /** Appends a copy of the bytes. */
  push(bytes: Uint8Array): void {
    if (this.#over) return;
    let at = 0;
    while (at < bytes.length && this.#view !== undefined) {
      const end = Math.min(bytes.length, at + this.#view.length - this.#filled);
      this.#fill(at === 0 && end === bytes.length ? bytes : bytes.subarray(at, end));
      at = end;
    }
    if (at < bytes.length) this.#keep(at === 0 ? bytes : bytes.subarray(at));
  }

  /** Closes the stream after the buffered bytes. */
  end(): void {
    if (this.#over) return;
    this.#ended = true;
    if (!this.waits) this.#close();
  }

  /** Errors the stream and discards the buffered bytes. */
  fail(error: unknown): void {
    if (this.#over) return;
    this.#release();
    this.#controller.error(error);
  }

  #pull(): void {
    this.#setup.asked();
    if (this.#view === undefined) this.#takePendingRead();
    for (let backlog; this.#view !== undefined && (backlog = this.#backlogs[0]) !== undefined;) {
      const end = Math.min(backlog.to, backlog.from + this.#view.length - this.#filled);
      const piece = backlog.bytes.subarray(backlog.from, end);
      backlog.from = end;
      if (end === backlog.to) {
        this.#backlogs.shift();
        const { length } = backlog.bytes;
        if (length === heapBytes && this.#spare.length < keptHeaps) this.#spare.push(backlog);
      }
      this.#fill(piece);
    }
    if (this.#ended && !this.waits) this.#close();
  }

  /** Picks up the buffer of the pending read, if any. */
  #takePendingRead(): void {
    this.#view = (this.#controller.byobRequest?.view ?? undefined) as Uint8Array | undefined;
    this.#filled = 0;
  }

  /** Copies bytes that fit into the reader's buffer, and delivers the buffer when it is full. */
  #fill(bytes: Uint8Array): void {
    const view = this.#view!;
    view.set(bytes, this.#filled);
    this.#filled += bytes.length;
    if (this.#filled === view.length) this.#handOver();
    else if (!this.#turning) {
      this.#turning = true;
      this.#setup.turn().then(() => {
        this.#turning = false;
        if (this.#filled > 0) this.#handOver();
      });
    }
    this.#setup.read(bytes.length);
  }

  #handOver(): void {
    const filled = this.#filled;
    this.#view = undefined;
    this.#filled = 0;
    this.#controller.byobRequest!.respond(filled);
    // `respond` may have triggered another pull.
    if (!this.#over && this.#view === undefined) this.#takePendingRead();
  }

  #keep(bytes: Uint8Array): void {
    let backlog = this.#backlogs.at(-1);
    if (backlog === undefined || backlog.bytes.length - backlog.to < bytes.length) {
      backlog = this.#spare.pop();
      if (backlog === undefined || backlog.bytes.length < bytes.length) {
        backlog = { bytes: new Uint8Array(Math.max(heapBytes, bytes.length)), from: 0, to: 0 };
      }
      backlog.from = backlog.to = 0;
      this.#backlogs.push(backlog);
    }
    backlog.bytes.set(bytes, backlog.to);
    backlog.to += bytes.length;
  }

  #close(): void {
    if (this.#over) return;
    if (this.#filled > 0) this.#handOver();
    // With two reads pending, `respond` pulls again and may already have closed the stream.
    if (this.#over) return;
    this.#release();
    try {
      this.#controller.close();
    } catch {
      // A reader with multi-byte elements was left with a partial element, which errors the stream.
      return;
    }
    // Return the buffer of a pending BYOB read.
    this.#controller.byobRequest?.respond(0);
  }

  #cancelled(): void {
    if (this.#over) return;
    this.#release();
    this.#setup.cancelled();
  }

  #release(): void {
    this.#over = true;
    this.#backlogs = [];
    this.#spare = [];
    this.#view = undefined;
    this.#filled = 0;
  }
}
