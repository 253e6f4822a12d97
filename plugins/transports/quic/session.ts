/** A QUIC connection with its streams. It is called a session, because a `Connection` is a stream. */
import {
  formatHostPort,
  hasIp,
  type Host,
  isWildcard,
  parseHostPort,
  textOf,
  type Timer,
} from "../../../core/mod.ts";
import { greetingAlpn } from "./greeting.ts";
import { alpn, printable } from "./handshake.ts";
import { QuicStream } from "./stream.ts";

/** The maximum number of streams of one session. */
export const maxStreams = 256;

const probeBytes = new Uint8Array(1);

/** The QUIC parameters of both ends. */
export const quicOptions: Deno.QuicTransportOptions & { alpnProtocols: string[] } = {
  alpnProtocols: [greetingAlpn, alpn],
  maxIdleTimeout: 30_000,
  maxConcurrentUnidirectionalStreams: 0,
};

/** Tracks the streams of a QUIC connection, and closes it when it has had none for a while. */
export class Session {
  readonly quic: Deno.QuicConn;
  /** Resolves when the connection has closed and its streams were told. */
  readonly closed: Promise<void>;
  /** How long the session stays open without streams, in ms. */
  idleMs: number;
  readonly #host: Host;
  /** Each stream, with the callback for the loss of the connection. */
  readonly #streams = new Map<QuicStream, ((error: Error) => void) | undefined>();
  #idle: Timer | undefined;
  #failure: Error | undefined;
  #isProbing = false;

  constructor(host: Host, quic: Deno.QuicConn, idleMs: number) {
    this.#host = host;
    this.quic = quic;
    this.idleMs = idleMs;
    this.closed = quic.closed.then(
      ({ reason }) => this.#fail(`the peer closed the QUIC connection: ${printable(reason)}`),
      (error) => this.#fail(`the QUIC connection failed: ${printable(textOf(error))}`),
    );
    this.watchIdle();
    void this.#discardDatagrams();
  }

  /** The number of streams. */
  get size(): number {
    return this.#streams.size;
  }

  /** Why the connection closed; undefined while it is open. */
  get failure(): Error | undefined {
    return this.#failure;
  }

  /** The peer's current address. */
  get remoteAddress(): string {
    return formatHostPort(this.quic.remoteAddr.hostname, this.quic.remoteAddr.port);
  }

  /**
   * Returns the local address. Deno does not say which address of a wildcard socket is in use, so
   * the peer's view is taken if it is an address of this machine. Otherwise the host is 0.0.0.0.
   */
  localAddress(seenAs: string): string {
    const { hostname, port } = this.quic.endpoint.addr;
    if (!isWildcard(hostname)) return formatHostPort(hostname, port);
    return formatHostPort(ownHostIn(seenAs) ?? "0.0.0.0", port);
  }

  /** Opens a stream. @throws if the session is closed or the peer allows no more. */
  async open(): Promise<QuicStream> {
    return this.adopt(await this.quic.createBidirectionalStream());
  }

  /** Takes ownership of a stream. */
  adopt(raw: Deno.QuicBidirectionalStream): QuicStream {
    const stream = new QuicStream(raw);
    this.#streams.set(stream, undefined);
    this.watchIdle();
    return stream;
  }

  /** Calls back if the connection closes before the stream is released. */
  onLoss(stream: QuicStream, lost: (error: Error) => void): void {
    const failure = this.#failure;
    if (failure === undefined) this.#streams.set(stream, lost);
    else queueMicrotask(() => lost(failure));
  }

  /** Ends a stream. */
  release(stream: QuicStream): void {
    stream.release();
    if (this.#streams.delete(stream)) this.watchIdle();
  }

  /** Sends a datagram that only asks for an acknowledgement; see probes.ts. */
  probe(): void {
    if (this.#isProbing) return;
    this.#isProbing = true;
    // After a failure, `#isProbing` stays set: the peer takes no datagrams, or is gone.
    this.quic.sendDatagram(probeBytes).then(() => this.#isProbing = false, () => {});
  }

  /** Restarts the idle timer. */
  watchIdle(): void {
    this.#idle?.[Symbol.dispose]();
    if (this.#streams.size > 0 || this.#failure !== undefined) return;
    this.#idle = this.#host.after(this.idleMs, () => this.close("idle"));
  }

  /** Closes the connection, discarding data in flight. The peer is told the reason. */
  close(reason: string): void {
    if (this.#failure !== undefined) return;
    this.quic.close({ closeCode: 0, reason });
    this.#fail(`the QUIC connection was closed: ${reason}`);
  }

  async #discardDatagrams(): Promise<void> {
    try {
      while (true) await this.quic.readDatagram();
    } catch { /* The connection has closed, which `closed` reports. */ }
  }

  #fail(message: string): void {
    if (this.#failure !== undefined) return;
    const failure = this.#failure = new Error(message);
    this.#idle?.[Symbol.dispose]();
    for (const [stream, lost] of [...this.#streams]) {
      lost?.(failure);
      this.release(stream);
    }
  }
}

/** Returns the host of `ip:port` if a socket can be bound to it, which needs no `sys` permission. */
function ownHostIn(address: string): string | undefined {
  try {
    if (!hasIp(address)) return undefined;
    const { host } = parseHostPort(address);
    Deno.listenDatagram({ transport: "udp", hostname: host, port: 0 }).close();
    return host;
  } catch {
    return undefined;
  }
}
