/**
 * The TCP server in front of `tls`, which recovers from accept errors.
 *
 * Sockets must come from node:net, since only node:tls can ask a client for its certificate. But in
 * Deno 2.9 the accept loop of node:net ends silently at its first error, such as a brief lack of
 * file descriptors. The system then still completes connections, and none arrives here.
 *
 * So the server checks itself. After a second without clients it connects to its own port. If that
 * connection is established and has not arrived a second later, it listens again. Existing
 * connections are unaffected. While no client connects and no listener in the process lacks file
 * descriptors, the interval between checks doubles, up to `maxQuietMs`.
 */
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import {
  type Host,
  type HostPort,
  isWildcard,
  LazyTimer,
  listenAt,
  slackFor,
} from "../../../core/mod.ts";
import {
  type AcceptBackoff,
  isResourceExhausted,
  resourcesExhausted,
} from "../../shared/network/listening.ts";

/** The shortest time between two checks. */
const checkIntervalMs = 1000;
/** The longest time between two checks of a port that nobody connects to, in ms. */
const maxQuietMs = 8000;

export interface TcpAcceptorOptions {
  readonly host: Host;
  readonly reception: AcceptBackoff;
  /** Receives each accepted socket. */
  readonly connected: (socket: Socket) => void;
}

/** A TCP server that detects a dead accept loop and listens again. */
export class TcpAcceptor implements AsyncDisposable {
  readonly #options: TcpAcceptorOptions;
  /** Closed servers that still have open connections. */
  readonly #closing = new Set<Promise<void>>();
  #bound: HostPort = { host: "", port: 0 };
  #server: Server | undefined;
  readonly #checkTimer: LazyTimer;
  #shortage: Disposable | undefined;
  #quietMs = checkIntervalMs;
  /** The check's own connection, until it has arrived. */
  #probe: Socket | undefined;
  #isProbeConnected = false;
  /**
   * Local connections that arrived while the check was connecting. One of them may be the check's.
   */
  readonly #pending: Socket[] = [];
  #heard = false;
  #opening = false;
  #stopped = false;

  constructor(options: TcpAcceptorOptions) {
    this.#options = options;
    this.#checkTimer = new LazyTimer(options.host, () => {
      this.#checkIn(checkIntervalMs);
      this.#selfCheck();
    });
  }

  /** Starts listening and returns the bound port. Rejects with the system's error. */
  async listen({ host, port }: HostPort): Promise<number> {
    this.#server = await listenAt(host, (hostname) => {
      this.#bound = { host: hostname, port };
      return this.#open();
    });
    this.#bound = { ...this.#bound, port: (this.#server.address() as AddressInfo).port };
    this.#shortage = this.#options.host.on(resourcesExhausted, () => this.#checkSoon());
    this.#checkSoon();
    return this.#bound.port;
  }

  /** Stops listening. Resolves when all accepted connections have closed. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped = true;
    this.#checkTimer[Symbol.dispose]();
    this.#shortage?.[Symbol.dispose]();
    this.#closeProbe();
    this.#close();
    await Promise.all(this.#closing);
  }

  #open(): Promise<Server> {
    const server = createServer({ noDelay: true }, (socket) => this.#arrived(socket));
    return new Promise((resolve, reject) => {
      server.once("error", reject);
      server.listen({ ...this.#bound, exclusive: true }, () => {
        server.off("error", reject);
        // For runtimes that do report accept errors.
        server.on("error", (error) => void this.#options.reception.failed(error));
        resolve(server);
      });
    });
  }

  #close(): void {
    const server = this.#server;
    if (server === undefined) return;
    this.#server = undefined;
    const closed = new Promise<void>((resolve) => server.close(() => resolve()));
    this.#closing.add(closed);
    void closed.then(() => this.#closing.delete(closed));
  }

  #arrived(socket: Socket): void {
    if (this.#stopped) return void socket.destroy();
    this.#heard = true;
    const call = this.#probe;
    if (call === undefined) this.#checkSoon();
    socket.on("error", () => {}); // The check's other end is closed here, and TLS reports the rest.
    if (!call?.connecting || socket.remoteAddress !== socket.localAddress) {
      return this.#dispatch(socket);
    }
    // The check usually arrives before its local port is known. This waits until the next beat at most.
    this.#pending.push(socket);
  }

  #dispatchPending(): void {
    for (const socket of this.#pending.splice(0)) this.#dispatch(socket);
  }

  /** Closes the check's connection, and passes on any other. */
  #dispatch(socket: Socket): void {
    if (this.#stopped || socket.destroyed) return void socket.destroy();
    if (this.#probe === undefined || socket.remotePort !== this.#probe.localPort) {
      return this.#options.connected(socket);
    }
    socket.destroy();
    this.#passed();
  }

  #passed(): void {
    this.#closeProbe();
    this.#heard = false;
    this.#checkTimer[Symbol.dispose]();
    this.#checkIn(this.#quietMs);
    this.#quietMs = Math.min(2 * this.#quietMs, maxQuietMs);
  }

  #checkSoon(): void {
    this.#checkIn(this.#quietMs = checkIntervalMs);
  }

  #checkIn(ms: number): void {
    if (!this.#stopped) this.#checkTimer.by(this.#options.host.now() + ms, slackFor(ms));
  }

  #selfCheck(): void {
    if (this.#opening) return;
    const heard = this.#heard;
    this.#heard = false;
    if (this.#server === undefined) void this.#listenAgain();
    else if (heard) this.#passed();
    else if (this.#probe === undefined) this.#startProbe();
    else if (this.#isProbeConnected) {
      // Only one descriptor was free. Unauthenticated connections may hold the rest, and must be
      // evicted.
      this.#options.reception.failed(
        new Error("no connection was accepted for a second; file descriptors may be exhausted"),
      );
      void this.#listenAgain();
    } else this.#isProbeConnected = !this.#probe.connecting;
  }

  #startProbe(): void {
    const { host, port } = this.#bound;
    const loopback = host.includes(":") ? "::1" : "127.0.0.1";
    const call = this.#probe = connect({ host: isWildcard(host) ? loopback : host, port });
    call.once("connect", () => this.#dispatchPending());
    call.on("error", (error) => {
      if (this.#probe !== call) return;
      this.#closeProbe();
      // Without a descriptor for connecting, there is none for accepting either.
      if (isResourceExhausted(error)) this.#options.reception.failed(error);
    });
  }

  #closeProbe(): void {
    this.#probe?.destroy();
    this.#probe = undefined;
    this.#isProbeConnected = false;
    this.#dispatchPending();
  }

  async #listenAgain(): Promise<void> {
    const { host, reception } = this.#options;
    this.#opening = true;
    this.#closeProbe();
    this.#close();
    try {
      await host.barrier(); // The port is free once the event loop has closed the old one.
      const server = await this.#open();
      this.#server = server;
      if (this.#stopped) this.#close();
      else host.log.info("Accepting connections again.", { ...this.#bound });
    } catch (error) {
      reception.failed(error); // The next beat tries again.
    } finally {
      this.#opening = false;
    }
  }
}
