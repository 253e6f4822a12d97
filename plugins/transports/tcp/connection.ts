/**
 * A TCP connection.
 *
 * One loop reads into a reused buffer, which grows when a read fills it and shrinks after many
 * small reads. Idle links stay cheap, and busy ones drain the socket in one read. That also helps
 * other connections, which the runtime seldom polls before this one is empty. A partial write is
 * continued with the remainder.
 *
 * `close` finishes the write, half-closes the socket, and discards input until the peer has closed
 * its side. Closing with unread bytes would reset the connection, and the peer could lose the last
 * bytes sent to it. The end of the peer's stream is answered in the same way. Both are bounded by a
 * timer.
 */
import {
  type Connection,
  type ConnectionHandlers,
  formatHostPort,
  type Host,
  MycnetError,
  type PeerAuthentication,
  textOf,
  type Timer,
} from "../../../core/mod.ts";
import { yieldToEventLoop } from "../../shared/network/input_budget.ts";

/** The sizes of the read buffer. */
const bufferSizes = [4 * 1024, 64 * 1024, 512 * 1024];
/** The buffer shrinks after this many consecutive reads that a smaller one would have held. */
const smallReads = 64;
/** The largest chunk delivered at once, which bounds what a reader gets after it pauses. */
const chunkBytes = 64 * 1024;
/**
 * The loop yields after this many bytes without draining the socket, or a fast writer would starve
 * everything else.
 */
const turnBytes = 1024 * 1024;

/** A read buffer that adapts its size. */
class ReadBuffer {
  bytes = new Uint8Array(bufferSizes[0]);
  #step = 0;
  #small = 0;

  /** Records a read of `count` bytes, and may replace the buffer. */
  fit(count: number): void {
    this.#small = this.#step > 0 && count < bufferSizes[this.#step - 1] ? this.#small + 1 : 0;
    if (this.#small >= smallReads) this.#step--;
    else if (count === this.bytes.length && this.#step < bufferSizes.length - 1) this.#step++;
    else return;
    this.#small = 0;
    this.bytes = new Uint8Array(bufferSizes[this.#step]);
  }
}

export interface TcpConnectionOptions {
  readonly host: Host;
  /** The instance id of the transport. */
  readonly transport: string;
  readonly socket: Deno.TcpConn;
  readonly closeTimeoutMs: number;
  /** Called once when the socket has closed. */
  readonly gone: (connection: TcpConnection) => void;
}

/** One TCP connection. */
export class TcpConnection implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication: PeerAuthentication = { kind: "fiat" };
  readonly encryption = "none";
  readonly #host: Host;
  readonly #socket: Deno.TcpConn;
  readonly #closeTimeoutMs: number;
  readonly #onGone: (connection: TcpConnection) => void;
  #handlers: ConnectionHandlers | undefined;
  #written: (() => void) | undefined;
  #unwritten: Uint8Array | undefined;
  #reading = false;
  #paused = false;
  #wake: (() => void) | undefined;
  #closing: Timer | undefined;
  #shut = false;
  #peerEnded = false;
  #gone = false;
  #error: Error | undefined;
  readonly #wrote = (count: number): void => {
    const unwritten = this.#unwritten;
    if (unwritten === undefined) return;
    if (count < unwritten.length) {
      this.#unwritten = unwritten.subarray(count);
      this.#send();
      return;
    }
    const written = this.#written!;
    this.#unwritten = this.#written = undefined;
    if (!this.#gone) written();
    if (this.#closing !== undefined && this.#unwritten === undefined) this.#shutDown();
  };
  readonly #failed = (error: unknown): void => this.#end(error);

  constructor(options: TcpConnectionOptions) {
    const { localAddr, remoteAddr } = options.socket;
    this.transport = options.transport;
    this.localAddress = formatHostPort(localAddr.hostname, localAddr.port);
    this.remoteAddress = formatHostPort(remoteAddr.hostname, remoteAddr.port);
    this.#host = options.host;
    this.#socket = options.socket;
    this.#closeTimeoutMs = options.closeTimeoutMs;
    this.#onGone = options.gone;
    try {
      options.socket.setNoDelay(true);
    } catch {
      // Already closed; the first read or write reports that.
    }
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    if (this.#gone) this.#notifyClosed();
    else this.#startReading();
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#unwritten !== undefined) throw new Error("one write at a time");
    if (this.#gone || this.#closing !== undefined) return;
    this.#unwritten = bytes;
    this.#written = written;
    this.#send();
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#wake?.();
  }

  close(): void {
    if (this.#gone || this.#closing !== undefined) return;
    this.#closing = this.#host.after(this.#closeTimeoutMs, () => this.destroy());
    if (this.#unwritten === undefined) this.#shutDown();
    // Data is discarded from here on, but the end of the peer's stream must be seen.
    this.#startReading();
    this.resume();
  }

  destroy(): void {
    this.#end(undefined);
  }

  #send(): void {
    this.#socket.write(this.#unwritten!).then(this.#wrote, this.#failed);
  }

  #startReading(): void {
    if (this.#reading) return;
    this.#reading = true;
    void this.#read();
  }

  async #read(): Promise<void> {
    const buffer = new ReadBuffer();
    let sinceTurn = 0;
    try {
      while (!this.#gone) {
        if (this.#paused) await this.#resumed();
        const { bytes } = buffer;
        const count = await this.#socket.read(bytes);
        if (count === null) break;
        for (let at = 0; at < count; at += chunkBytes) {
          // Await even if not paused, so that promises settled by the previous chunk run first.
          if (at > 0) await this.#resumed();
          if (this.#closing !== undefined || this.#gone) break;
          this.#handlers?.data(bytes.subarray(at, Math.min(count, at + chunkBytes)));
        }
        buffer.fit(count);
        sinceTurn = count < bytes.length ? 0 : sinceTurn + count;
        if (sinceTurn >= turnBytes) {
          sinceTurn = 0;
          await yieldToEventLoop(this.#host);
        }
      }
      this.#peerEnded = true;
      if (this.#shut) this.#end(undefined);
      else this.close();
    } catch (error) {
      this.#end(error);
    }
  }

  async #resumed(): Promise<void> {
    while (this.#paused && !this.#gone) await new Promise<void>((wake) => this.#wake = wake);
    this.#wake = undefined;
  }

  /** Half-closes the socket. It closes fully once the peer's stream has ended too. */
  #shutDown(): void {
    if (this.#shut || this.#gone) return;
    this.#shut = true;
    this.#socket.closeWrite().then(
      () => this.#peerEnded && this.#end(undefined),
      // The peer has already closed, after everything was sent.
      () => this.#end(undefined),
    );
  }

  #end(error: unknown): void {
    if (this.#gone) return;
    this.#gone = true;
    this.#unwritten = this.#written = undefined;
    this.#closing?.[Symbol.dispose]();
    // An error after `close` is not a failure.
    if (error !== undefined && this.#closing === undefined) this.#error = this.#lost(error);
    try {
      this.#socket.close();
    } catch {
      // Closed already.
    }
    this.#wake?.();
    this.#onGone(this);
    if (this.#handlers !== undefined) this.#notifyClosed();
  }

  #notifyClosed(): void {
    const handlers = this.#handlers!;
    queueMicrotask(() => handlers.closed(this.#error));
  }

  #lost(cause: unknown): Error {
    const why = textOf(cause);
    return new MycnetError(
      "link_lost",
      `The connection to ${this.remoteAddress} was lost: ${why}`,
      {
        cause,
      },
    );
  }
}
