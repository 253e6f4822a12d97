/** An authenticated QUIC stream as a `Connection`. */
import {
  type Connection,
  type ConnectionHandlers,
  type PeerAuthentication,
  textOf,
  type Timer,
} from "../../../core/mod.ts";
import type { Party, Trust } from "./handshake.ts";
import { TailLossProbes } from "./probes.ts";
import type { Session } from "./session.ts";
import type { QuicStream } from "./stream.ts";

/** What the dialer, the listener and their connections share. */
export interface QuicContext extends Party {
  /** The instance id of the plugin. */
  readonly id: string;
  readonly handshakeTimeoutMs: number;
  readonly closeTimeoutMs: number;
  readonly idleTimeoutMs: number;
  readonly tailLossProbes: boolean;
}

export interface QuicConnectionOptions {
  readonly context: QuicContext;
  readonly session: Session;
  readonly stream: QuicStream;
  readonly trust: Trust;
  readonly localAddress: string;
  /** Called when the connection has ended, even if it was never opened. */
  readonly gone?: (connection: Connection) => void;
}

const readBytes = 64 * 1024;
const maxWriteBytes = 256 * 1024;

/** One link's stream. */
export class QuicConnection implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication: PeerAuthentication;
  readonly encryption = "standard";
  readonly #options: QuicConnectionOptions;
  readonly #probes: TailLossProbes | undefined;
  #handlers: ConnectionHandlers | undefined;
  #output = new Uint8Array(0);
  #isWriting = false;
  #isPaused = false;
  #wakeReader: (() => void) | undefined;
  #closing: Timer | undefined;
  #end: { readonly error: Error | undefined } | undefined;

  constructor(options: QuicConnectionOptions) {
    this.#options = options;
    this.transport = options.context.id;
    this.localAddress = options.localAddress;
    this.remoteAddress = options.session.remoteAddress;
    this.authentication = options.trust.authentication;
    if (options.context.tailLossProbes) {
      this.#probes = new TailLossProbes(options.context.host, () => options.session.probe());
    }
    options.session.onLoss(options.stream, (error) => this.#finish(error));
  }

  distrust(): string | undefined {
    return this.#options.trust.distrust();
  }

  open(handlers: ConnectionHandlers): void {
    if (this.#handlers !== undefined) throw new Error("the connection is already open");
    this.#handlers = handlers;
    if (this.#end !== undefined) this.#reportEnd();
    else this.#read(handlers).then(() => this.#finish(), (error) => this.#readFailed(error));
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#end !== undefined || this.#closing !== undefined) return;
    if (this.#isWriting) throw new Error("a connection takes one write at a time");
    this.#isWriting = true;
    this.#writeFrom(bytes, 0, written);
  }

  pause(): void {
    this.#isPaused = this.#closing === undefined;
  }

  resume(): void {
    this.#isPaused = false;
    this.#wakeReader?.();
  }

  /** The peer answers the end of the stream by ending its own, which acknowledges all data. */
  close(): void {
    if (this.#end !== undefined || this.#closing !== undefined) return;
    const { host, closeTimeoutMs } = this.#options.context;
    this.#closing = host.after(closeTimeoutMs, () => {
      const unsent = `data was still unsent ${closeTimeoutMs} ms after close()`;
      this.#finish(this.#isWriting ? new Error(unsent) : undefined);
    });
    this.resume();
    if (!this.#isWriting) this.#endOutput();
  }

  destroy(): void {
    this.#finish();
  }

  async #read(handlers: ConnectionHandlers): Promise<void> {
    const { reader } = this.#options.stream;
    let buffer = new ArrayBuffer(readBytes);
    while (this.#end === undefined) {
      if (this.#isPaused) {
        await new Promise<void>((resolve) => this.#wakeReader = resolve);
        continue;
      }
      const { done, value } = await reader.read(new Uint8Array(buffer));
      if (done || this.#end !== undefined) return;
      buffer = value.buffer;
      this.#probes?.read();
      handlers.data(value);
    }
  }

  #readFailed(cause: unknown): void {
    this.#finish(new Error(`the QUIC stream failed: ${textOf(cause)}`, { cause }));
  }

  /**
   * Deno cannot cancel a write, and would send the caller's buffer even after `destroy`, when it may
   * hold other data. So it gets a copy, one bounded piece at a time.
   */
  #writeFrom(bytes: Uint8Array, at: number, written: () => void): void {
    const length = Math.min(bytes.length - at, maxWriteBytes);
    if (this.#output.length < length) {
      this.#output = new Uint8Array(Math.min(2 * length, maxWriteBytes));
    }
    this.#output.set(length === bytes.length ? bytes : bytes.subarray(at, at + length));
    this.#options.stream.writer.write(this.#output.subarray(0, length)).then(() => {
      if (this.#end !== undefined) return;
      this.#probes?.wrote();
      if (at + length < bytes.length) return this.#writeFrom(bytes, at + length, written);
      this.#isWriting = false;
      if (this.#closing !== undefined) this.#endOutput();
      written();
    }, () => {
      // The peer has stopped reading. Its last bytes, such as a refusal, are still to be read.
      this.close();
    });
  }

  #endOutput(): void {
    this.#options.stream.writer.close().catch(() => {});
  }

  #finish(error?: Error): void {
    if (this.#end !== undefined) return;
    this.#end = { error };
    const { session, stream, gone } = this.#options;
    this.#closing?.[Symbol.dispose]();
    this.#probes?.[Symbol.dispose]();
    this.#wakeReader?.();
    session.release(stream);
    gone?.(this);
    this.#reportEnd();
  }

  #reportEnd(): void {
    const handlers = this.#handlers;
    if (handlers !== undefined) queueMicrotask(() => handlers.closed(this.#end?.error));
  }
}
