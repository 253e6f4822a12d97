/** Test helpers: in-memory connection pairs, and conversion between strings and bytes. */
import type {
  Connection,
  ConnectionHandlers,
  PeerAuthentication,
} from "../../core/contracts/transport.ts";
import type { FakeHost } from "./kernel.ts";

/** Options of a fake connection. */
export interface FakeConnectionOptions {
  readonly host: FakeHost;
  readonly transport?: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication?: PeerAuthentication;
  readonly delayMs?: number;
}

/** One end of a pair in memory. Bytes arrive `delayMs` later, in order. */
export class FakeConnection implements Connection {
  distrust?: () => string | undefined;
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication: PeerAuthentication;
  readonly encryption = "none" as const;
  /** The other end. */
  other!: FakeConnection;
  /** True while this end reads incoming bytes. `pause()` sets it to false. */
  reading = true;
  /** True once `closed` ran. */
  ended = false;
  /** Writes that were started. */
  writes = 0;
  readonly #host: FakeHost;
  readonly #delayMs: number;
  #handlers: ConnectionHandlers | undefined;
  #inbox: { bytes: Uint8Array; taken: () => void }[] = [];
  #outstanding = false;
  #closing = false;
  #endReceived: { error?: Error } | undefined;
  #endedWith: Error | undefined;

  constructor(options: FakeConnectionOptions) {
    this.#host = options.host;
    this.transport = options.transport ?? "memory";
    this.localAddress = options.localAddress;
    this.remoteAddress = options.remoteAddress;
    this.authentication = options.authentication ?? { kind: "fiat" };
    this.#delayMs = options.delayMs ?? 0;
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    // A connection that ended before it was opened still reports that.
    if (this.ended) queueMicrotask(() => handlers.closed(this.#endedWith));
    else queueMicrotask(() => this.#deliver());
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#outstanding) throw new Error("two writes at once");
    if (this.ended || this.#closing) return;
    this.#outstanding = true;
    this.writes++;
    const copy = bytes.slice();
    this.#later(() => {
      this.other.#inbox.push({
        bytes: copy,
        taken: () => {
          if (this.ended) return;
          this.#outstanding = false;
          written();
          if (this.#closing && !this.#outstanding) this.#finish();
        },
      });
      this.other.#deliver();
    });
  }

  pause(): void {
    this.reading = false;
  }

  resume(): void {
    this.reading = true;
    this.#deliver();
  }

  close(): void {
    if (this.ended || this.#closing) return;
    this.#closing = true;
    if (!this.#outstanding) this.#finish();
  }

  destroy(): void {
    if (this.ended) return;
    this.#end(undefined);
    this.other.#receiveEnd(new Error("connection reset"));
  }

  /** Breaks the connection. Both ends notice immediately. */
  cut(): void {
    if (!this.ended) this.#end(new Error("cut"));
    if (!this.other.ended) this.other.#end(new Error("cut"));
  }

  /** Breaks the connection silently: no more bytes are delivered. */
  blackhole(): void {
    this.reading = false;
    this.other.reading = false;
  }

  #finish(): void {
    this.#end(undefined);
    this.other.#receiveEnd(undefined);
  }

  #receiveEnd(error: Error | undefined): void {
    this.#later(() => {
      this.#endReceived = { error };
      this.#deliver();
    });
  }

  #deliver(): void {
    while (this.#handlers !== undefined && this.reading && !this.ended) {
      const next = this.#inbox.shift();
      if (next === undefined) break;
      this.#handlers.data(next.bytes);
      // The contract: the view is valid during the call only.
      next.bytes.fill(0xdd);
      this.#later(next.taken);
    }
    const drained = this.reading && this.#inbox.length === 0 && this.#handlers !== undefined;
    if (this.#endReceived !== undefined && drained) {
      this.#end(this.#endReceived.error);
    }
  }

  #end(error: Error | undefined): void {
    if (this.ended) return;
    this.ended = true;
    this.#endedWith = error;
    const handlers = this.#handlers;
    queueMicrotask(() => handlers?.closed(error));
  }

  #later(run: () => void): void {
    if (this.#delayMs > 0) this.#host.after(this.#delayMs, run);
    else queueMicrotask(run);
  }
}

/** Creates the dialling and the accepting end of one connection. */
export function connectionPair(
  host: FakeHost,
  options: {
    readonly dialer?: string;
    readonly acceptor?: string;
    readonly transport?: string;
    readonly delayMs?: number;
    readonly dialerSees?: PeerAuthentication;
    readonly acceptorSees?: PeerAuthentication;
  } = {},
): { dialer: FakeConnection; acceptor: FakeConnection } {
  const a = options.dialer ?? "127.0.0.1:40001";
  const b = options.acceptor ?? "127.0.0.1:7000";
  const { transport, delayMs } = options;
  const dialer = new FakeConnection({
    host,
    transport,
    delayMs,
    localAddress: a,
    remoteAddress: b,
    authentication: options.dialerSees,
  });
  const acceptor = new FakeConnection({
    host,
    transport,
    delayMs,
    localAddress: b,
    remoteAddress: a,
    authentication: options.acceptorSees,
  });
  dialer.other = acceptor;
  acceptor.other = dialer;
  return { dialer, acceptor };
}

/** Text as a body. */
export const bytes = (text: string) => new TextEncoder().encode(text);
/** A body as text. */
export const text = (body: Uint8Array) => new TextDecoder().decode(body);
