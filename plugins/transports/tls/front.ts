/**
 * The TCP server in front of `tls`, which goes on listening whatever happens.
 *
 * Sockets have to come from node:net, since only node:tls can ask a client for its certificate. But
 * in Deno 2.9 the accept loop of node:net ends with the first error, one moment without a file
 * descriptor for instance, and tells nobody: the system goes on taking connections, and none of
 * them arrives here. So the server listens to itself. In a second in which nobody has come it
 * connects to its own port, and if that connection stands and has not arrived for another second,
 * it listens again. What has arrived before is not touched. While no client connects and no listener
 * of the process lacks file descriptors, the time between these checks doubles, up to `maxQuietMs`.
 */
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { type Host, slackFor } from "../../../core/kernel/host.ts";
import { type HostPort, isWildcard, listenAt } from "../../../core/kit/address.ts";
import { LazyTimer } from "../../../core/kit/time.ts";
import { isShort, type Reception, shortage } from "../../shared/listening.ts";

/** Between two looks at whether it still hears, in ms. */
const beatMs = 1000;
/** The longest time between two checks of a port that nobody connects to, in ms. */
const maxQuietMs = 8000;

/** What a front needs. */
export interface FrontOptions {
  readonly host: Host;
  readonly reception: Reception;
  /** Takes a connection. */
  readonly connected: (socket: Socket) => void;
}

/** The TCP server in front of `tls`, which keeps listening after accept errors. */
export class Front implements AsyncDisposable {
  readonly #options: FrontOptions;
  /** Servers that listen, or whose connections are not all closed. */
  readonly #closing = new Set<Promise<void>>();
  #bound: HostPort = { host: "", port: 0 };
  #server: Server | undefined;
  readonly #beat: LazyTimer;
  #shortage: Disposable | undefined;
  #quietMs = beatMs;
  /** The connection to itself that has not arrived yet. */
  #call: Socket | undefined;
  #callStands = false;
  /** Local connections that arrived while `#call` was connecting. One of them may be that call. */
  readonly #pending: Socket[] = [];
  #heard = false;
  #opening = false;
  #stopped = false;

  /** Listens not yet. */
  constructor(options: FrontOptions) {
    this.#options = options;
    this.#beat = new LazyTimer(options.host, () => {
      this.#checkIn(beatMs);
      this.#listenToItself();
    });
  }

  /** Begins to listen and gives the real port. Rejects with the system's error. */
  async listen({ host, port }: HostPort): Promise<number> {
    this.#server = await listenAt(host, (hostname) => {
      this.#bound = { host: hostname, port };
      return this.#open();
    });
    this.#bound = { ...this.#bound, port: (this.#server.address() as AddressInfo).port };
    this.#shortage = this.#options.host.on(shortage, () => this.#checkSoon());
    this.#checkSoon();
    return this.#bound.port;
  }

  /** Listens no more; resolves when every connection that it took is closed. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped = true;
    this.#beat[Symbol.dispose]();
    this.#shortage?.[Symbol.dispose]();
    this.#hangUp();
    this.#close();
    await Promise.all(this.#closing);
  }

  #open(): Promise<Server> {
    const server = createServer({ noDelay: true }, (socket) => this.#arrived(socket));
    return new Promise((resolve, reject) => {
      server.once("error", reject);
      server.listen(this.#bound, () => {
        server.off("error", reject);
        // A runtime that does tell of them.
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
    const call = this.#call;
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
    if (this.#call === undefined || socket.remotePort !== this.#call.localPort) {
      return this.#options.connected(socket);
    }
    socket.destroy();
    this.#passed();
  }

  #passed(): void {
    this.#hangUp();
    this.#heard = false;
    this.#beat[Symbol.dispose]();
    this.#checkIn(this.#quietMs);
    this.#quietMs = Math.min(2 * this.#quietMs, maxQuietMs);
  }

  #checkSoon(): void {
    this.#checkIn(this.#quietMs = beatMs);
  }

  #checkIn(ms: number): void {
    if (!this.#stopped) this.#beat.by(this.#options.host.now() + ms, slackFor(ms));
  }

  #listenToItself(): void {
    if (this.#opening) return;
    const heard = this.#heard;
    this.#heard = false;
    if (this.#server === undefined) void this.#listenAnew();
    else if (heard) this.#passed();
    else if (this.#call === undefined) this.#callItself();
    else if (this.#callStands) {
      // One descriptor was free for the call. Strangers may hold all others, and have to give way.
      this.#options.reception.failed(
        new Error("no connection was accepted for a second; file descriptors may be exhausted"),
      );
      void this.#listenAnew();
    } else this.#callStands = !this.#call.connecting;
  }

  #callItself(): void {
    const { host, port } = this.#bound;
    const loopback = host.includes(":") ? "::1" : "127.0.0.1";
    const call = this.#call = connect({ host: isWildcard(host) ? loopback : host, port });
    call.once("connect", () => this.#dispatchPending());
    call.on("error", (error) => {
      if (this.#call !== call) return;
      this.#hangUp();
      // Whoever cannot call cannot take a call either, for want of the same descriptor.
      if (isShort(error)) this.#options.reception.failed(error);
    });
  }

  #hangUp(): void {
    this.#call?.destroy();
    this.#call = undefined;
    this.#callStands = false;
    this.#dispatchPending();
  }

  async #listenAnew(): Promise<void> {
    const { host, reception } = this.#options;
    this.#opening = true;
    this.#hangUp();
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
