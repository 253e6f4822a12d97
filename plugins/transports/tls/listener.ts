/**
 * The listening side of `tls`.
 *
 * A plain TCP server (acceptor.ts) passes each socket to the TLS server, because only then can
 * unfinished handshakes be counted and ended. Each has a timeout, and above
 * `maxHandshakes` those with the least progress are evicted. A failed handshake only closes its
 * socket and logs a debug line. New credentials replace the server's context; existing connections
 * keep theirs.
 */
import type { Socket } from "node:net";
import {
  createServer as createTlsServer,
  type Server as TlsServer,
  type TLSSocket,
} from "node:tls";
import { type Host, type HostPort, networkOf, type Timer } from "../../../core/mod.ts";
import {
  type AcceptBackoff,
  type PendingHandshake,
  PendingHandshakes,
  resourcesExhausted,
} from "../../shared/network/listening.ts";
import { HandshakeTimeout } from "../../shared/network/handshake_timeout.ts";
import { protocolNames, type TlsContext } from "./context.ts";
import { TcpAcceptor } from "./acceptor.ts";

/** Maximum handshakes in flight, apart from brief bursts. */
export const maxHandshakes = 256;

export interface TlsListenerOptions {
  readonly host: Host;
  readonly context: TlsContext;
  readonly handshakeTimeoutMs: number;
  readonly reception: AcceptBackoff;
  /** Receives a connection after its handshake, with the underlying TCP socket. */
  readonly accept: (socket: TLSSocket, raw: Socket) => void;
}

/** A socket before the end of its handshake. */
interface Handshake extends PendingHandshake {
  readonly socket: Socket;
  readonly timer: Timer;
}

/** Listens, and does the server's side of the handshake. */
export class TlsListener implements AsyncDisposable {
  readonly #options: TlsListenerOptions;
  readonly #acceptor: TcpAcceptor;
  #tls: TlsServer;
  /** Keyed by `endsOf`. */
  readonly #handshakes = new Map<string, Handshake>();
  readonly #unauthenticated: PendingHandshakes;
  readonly #timeout: HandshakeTimeout;
  readonly #shortage: Disposable;

  constructor(options: TlsListenerOptions) {
    this.#options = options;
    this.#timeout = new HandshakeTimeout(options.host);
    this.#tls = this.#createServer(options.context);
    const { host, reception } = options;
    this.#acceptor = new TcpAcceptor({
      host,
      reception,
      connected: (socket) => this.#connected(socket),
    });
    this.#unauthenticated = new PendingHandshakes(host, () => maxHandshakes);
    this.#shortage = host.on(
      resourcesExhausted,
      () => this.#unauthenticated.evictTo(this.#unauthenticated.size >> 1),
    );
  }

  /** Starts listening and returns the bound port. Rejects with the system's error. */
  listen(bind: HostPort): Promise<number> {
    return this.#acceptor.listen(bind);
  }

  /** New handshakes use these credentials and this policy. */
  renew(context: TlsContext): void {
    this.#tls = this.#createServer(context);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#shortage[Symbol.dispose]();
    const closed = this.#acceptor[Symbol.asyncDispose]();
    this.#unauthenticated[Symbol.dispose]();
    await closed;
  }

  #createServer(context: TlsContext): TlsServer {
    const server = createTlsServer({
      ...context.options,
      requestCert: true,
      // The link protocol reports the reason for a refusal; see authenticate.ts.
      rejectUnauthorized: false,
      ALPNProtocols: [...protocolNames],
      // The maximum. This class has its own timeout, which a reload may change.
      handshakeTimeout: 2 ** 31 - 1,
    });
    server.on("secureConnection", (socket) => this.#secured(socket));
    server.on("tlsClientError", (error) => {
      this.#options.host.log.debug("TLS handshake failed", { error: error.message });
    });
    return server;
  }

  #connected(socket: Socket): void {
    socket.on("error", () => {}); // The TLS socket reports the error too.
    const key = endsOf(socket);
    const end = () => void socket.destroy();
    const { host, handshakeTimeoutMs } = this.#options;
    const handshake: Handshake = {
      socket,
      timer: host.after(this.#timeout.of(handshakeTimeoutMs), () => {
        this.#timeout.expired();
        end();
      }),
      from: networkOf(socket.remoteAddress ?? ""),
      progress: () => socket.bytesRead,
      leave: end,
    };
    this.#handshakes.set(key, handshake);
    this.#unauthenticated.enter(handshake);
    socket.once("close", () => this.#done(key, handshake));
    this.#tls.emit("connection", socket);
  }

  #secured(socket: TLSSocket): void {
    const key = endsOf(socket);
    const handshake = this.#handshakes.get(key);
    // The handshake timed out, or the listener is closing.
    if (handshake === undefined) return void socket.destroy();
    this.#done(key, handshake);
    if (!protocolNames.includes(String(socket.alpnProtocol))) return void socket.destroy();
    this.#options.accept(socket, handshake.socket);
  }

  #done(key: string, handshake: Handshake): void {
    if (this.#handshakes.get(key) !== handshake) return;
    this.#handshakes.delete(key);
    this.#unauthenticated.delete(handshake);
    handshake.timer[Symbol.dispose]();
  }
}

/** A key made of a socket's addresses, unique within this listener. */
function endsOf(socket: Socket | TLSSocket): string {
  return `${socket.remoteAddress}#${socket.remotePort}>${socket.localAddress}`;
}
