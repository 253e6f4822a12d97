/**
 * The sending side of one transfer.
 *
 * The steps are: open, receive the offset, call `source(offset)`, pump, send the trailer and the
 * end, receive the receipt.
 *
 * The pump sends each chunk in slices, which are views and not copies. It reads the next chunk only
 * when the link has credit, so nothing accumulates here. Every ending (receipt, failure, reset,
 * lost link, abort, source error, idle timeout) settles the promise once and cancels the source.
 * The idle timeout applies to a slow receiver, not to a slow source.
 */
import type { MessageFields, ResetCode } from "@mycnet/protocols/frame";
import {
  type AsyncContext,
  type BulkOptions,
  type BulkResult,
  type BulkSource,
  currentContext,
  decodeFailure,
  errorFields,
  type Exchange,
  type ExchangeHandlers,
  type ExchangeLoss,
  type Host,
  inContext,
  lossError,
  MycnetError,
  runCallback,
} from "../../../../core/mod.ts";
import { decodeOffset, decodeTrailer, Digest, encodeTrailer } from "./wire.ts";

/**
 * The largest item: one slice of the link's writer. Many fit into a transfer's window
 * (incoming_transfer.ts), so sender and receiver work concurrently.
 */
const sliceBytes = 64 * 1024;
/** Minimum time between progress reports. */
const progressIntervalMs = 100;
const empty = new Uint8Array(0);

interface OutgoingSetup {
  readonly host: Host;
  readonly node: string;
  readonly name: string;
  readonly source: BulkSource;
  readonly options: BulkOptions;
  /** Counts bytes that go out. */
  sent(bytes: number): void;
  /** Called when the transfer ends, successfully or not. */
  done(transfer: OutgoingTransfer): void;
}

/** One outgoing transfer. */
export class OutgoingTransfer implements ExchangeHandlers {
  readonly result: Promise<BulkResult>;
  /** The source and the progress listener run in it, although the link calls them. */
  readonly #senderContext: AsyncContext = currentContext();
  readonly #setup: OutgoingSetup;
  readonly #resolve: (result: BulkResult) => void;
  readonly #reject: (error: unknown) => void;
  readonly #digest: Digest;
  #exchange: Exchange | undefined;
  #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  #offset: number | undefined;
  #trailer: ReturnType<Digest["finish"]> | undefined;
  #room: (() => void) | undefined;
  /** True while waiting for the source. */
  #sourcing = false;
  #moved = true;
  #idleTicks = 0;
  #reportedMs = -Infinity;
  #over = false;
  #aborted: (() => void) | undefined;

  /** Nothing happens before {@linkcode begin}. */
  constructor(setup: OutgoingSetup) {
    this.#setup = setup;
    this.#digest = new Digest(setup.options.sha256 === true);
    const { promise, resolve, reject } = Promise.withResolvers<BulkResult>();
    this.result = promise;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  get #what(): string {
    return `"${this.#setup.name}" to node "${this.#setup.node}"`;
  }

  /** Starts the transfer on an open exchange. */
  begin(exchange: Exchange): void {
    this.#exchange = exchange;
    const { signal } = this.#setup.options;
    if (!signal || this.#over) return;
    this.#aborted = () =>
      this.#giveUp(
        "cancelled",
        new MycnetError("aborted", `${this.#what} was aborted`, { cause: signal.reason }),
      );
    // The signal may have aborted after the link was found.
    if (signal.aborted) this.#aborted();
    else signal.addEventListener("abort", this.#aborted, { once: true });
  }

  /**
   * Called periodically. Fails the transfer after the receiver has stalled it for `ticks` calls.
   */
  idle(ticks: number): void {
    if (this.#moved || this.#sourcing) this.#idleTicks = 0;
    else this.#idleTicks++;
    this.#moved = false;
    if (this.#idleTicks < ticks) return;
    const doing = this.#offset === undefined
      ? "did not accept it"
      : this.#trailer === undefined
      ? "read no data"
      : "did not finish processing it";
    const message = `${this.#what}: the receiver ${doing} within the idle timeout`;
    this.#giveUp("deadline_exceeded", new MycnetError("deadline_exceeded", message));
  }

  /** Aborts the transfer because this node is stopping. */
  stop(): void {
    this.#giveUp("shutting_down", new MycnetError("closed", "this node is stopping or reloading"));
  }

  item(body: Uint8Array): void {
    this.#moved = true;
    this.#exchange?.grant(body.length);
    const offset = this.#offset === undefined ? decodeOffset(body) : undefined;
    const { total } = this.#setup.options;
    if (offset === undefined || (total !== undefined && offset > total)) {
      this.#failProtocol("the receiver requested an invalid offset");
      return;
    }
    this.#offset = offset;
    inContext(this.#senderContext, () => this.#pump(offset)).catch((error) =>
      this.#sourceFailed(error)
    );
  }

  end(): void {
    this.#failProtocol("the receiver sent an unexpected end of stream");
  }

  writable(): void {
    this.#moved = true;
    this.#wake();
  }

  /** The receiver reports that data has arrived, or that its handler has read some. */
  accepted(): void {
    this.#moved = true;
  }

  response(_fields: MessageFields, body: Uint8Array): void {
    const receipt = decodeTrailer(body);
    const trailer = this.#trailer;
    if (!this.#settle()) return;
    if (trailer === undefined || receipt?.bytes !== trailer.bytes) {
      this.#reject(
        new MycnetError("corrupted", `${this.#what}: the receipt does not match what was sent`),
      );
      return;
    }
    inContext(this.#senderContext, () => this.#reportProgress());
    this.#resolve({
      resumedAt: this.#offset!,
      bytes: trailer.bytes,
      sha256: trailer.sha256,
    });
  }

  failure(_fields: MessageFields, body: Uint8Array): void {
    if (!this.#settle()) return;
    const { code, message, remedy } = decodeFailure(body);
    this.#reject(new MycnetError(code, `${this.#what} failed: ${message}`, { remedy }));
  }

  closed(loss: ExchangeLoss): void {
    if (this.#settle()) this.#reject(lossError(loss, this.#what));
  }

  async #pump(offset: number): Promise<void> {
    const { source, sent } = this.#setup;
    this.#sourcing = true;
    const stream = await source(offset);
    const reader = stream.getReader();
    this.#reader = reader;
    if (this.#over) return this.#cancelSource();
    while (true) {
      this.#sourcing = true;
      const { done, value } = await reader.read();
      this.#sourcing = false;
      this.#moved = true;
      if (this.#over) return;
      if (done) break;
      if (!(value instanceof Uint8Array)) {
        throw new MycnetError("invalid_argument", "source: chunks must be Uint8Arrays");
      }
      this.#checkTotal(offset + this.#digest.bytes + value.length, false);
      // Equal slices, so that a slightly oversized chunk does not leave a tiny remainder.
      const length = Math.ceil(value.length / Math.ceil(value.length / sliceBytes));
      for (let at = 0; at < value.length; at += length) {
        const slice = value.length <= sliceBytes ? value : value.subarray(at, at + length);
        this.#digest.update(slice);
        sent(slice.length);
        await this.#send(slice);
        if (this.#over) return;
      }
      this.#reportProgressIfDue();
    }
    this.#checkTotal(offset + this.#digest.bytes, true);
    this.#reader = undefined;
    this.#trailer = this.#digest.finish();
    await this.#send(empty);
    if (!this.#over) await this.#send(encodeTrailer(this.#trailer));
    this.#exchange!.end();
  }

  /** Sends an item; returns a promise only when there is something to wait for. */
  #send(item: Uint8Array): Promise<void> | undefined {
    if (this.#exchange!.item(item, true) || this.#over) return undefined;
    return new Promise((resolve) => this.#room = resolve);
  }

  #checkTotal(bytes: number, ended: boolean): void {
    const { total } = this.#setup.options;
    if (total === undefined || (ended ? bytes === total : bytes <= total)) return;
    throw new MycnetError(
      "invalid_argument",
      `total: ${total} bytes were announced, but the source ` +
        `${ended ? "ended at" : "produced"} ${bytes}`,
    );
  }

  #reportProgressIfDue(): void {
    if (this.#setup.options.progress === undefined) return;
    const now = this.#setup.host.now();
    if (now - this.#reportedMs < progressIntervalMs) return;
    this.#reportedMs = now;
    this.#reportProgress();
  }

  #reportProgress(): void {
    const { options: { progress, total }, host } = this.#setup;
    const bytes = this.#offset! + this.#digest.bytes;
    runCallback(() => progress?.({ bytes, total }), (error) => {
      host.log.error("Progress listener of a transfer threw.", errorFields(error));
    });
  }

  #sourceFailed(error: unknown): void {
    this.#giveUp("cancelled", error, "the sender's source failed");
  }

  #failProtocol(message: string): void {
    this.#giveUp(
      "protocol",
      new MycnetError("internal", `${this.#what} failed: ${message}`),
      message,
    );
  }

  #giveUp(code: ResetCode, error: unknown, message?: string): void {
    if (!this.#settle()) return;
    this.#exchange?.reset(code, message);
    this.#reject(error);
  }

  #settle(): boolean {
    if (this.#over) return false;
    this.#over = true;
    if (this.#aborted !== undefined) {
      this.#setup.options.signal?.removeEventListener("abort", this.#aborted);
    }
    this.#cancelSource();
    this.#wake();
    this.#setup.done(this);
    return true;
  }

  /** Cancels the source. */
  #cancelSource(): void {
    const reader = this.#reader;
    this.#reader = undefined;
    inContext(this.#senderContext, () => reader?.cancel("the transfer has ended").catch(() => {}));
  }

  #wake(): void {
    const room = this.#room;
    this.#room = undefined;
    room?.();
  }
}
