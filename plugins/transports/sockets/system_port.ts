/** A UDP and a TCP socket on one port number. */
import {
  codeOf,
  type Connection,
  formatHostPort,
  type Host,
  isWildcard,
  listenAt,
  type NetworkFault,
  parseHostPort,
  type Port,
  type PortOptions,
} from "../../../core/mod.ts";
import { attempt } from "../../shared/network/dialling.ts";
import { asListenError } from "../../shared/network/listening.ts";
import { bindBackend, maxUdpBytes, UdpSocket } from "./udp.ts";
import { TcpEndpoint } from "../tcp/endpoint.ts";

/** Maximum attempts to find a port that is free for both protocols. */
const maxTries = 20;
/** How long a closed stream may take to flush its remaining data. */
const closeTimeoutMs = 2000;

/** A {@linkcode Port} on the operating system's sockets. */
export class SystemPort implements Port {
  readonly id: string;
  readonly maxBytes = maxUdpBytes;
  readonly address: string;
  readonly tcp: TcpEndpoint;
  readonly #host: Host;
  readonly #faults: Iterable<NetworkFault>;
  readonly #udp: UdpSocket;
  readonly #closed: () => void;
  #stopped: Promise<void> | undefined;

  private constructor(
    id: string,
    host: Host,
    faults: Iterable<NetworkFault>,
    address: string,
    udp: UdpSocket,
    tcp: Deno.TcpListener,
    closed: () => void,
  ) {
    this.id = id;
    this.#closed = closed;
    this.#host = host;
    this.#faults = faults;
    this.address = address;
    this.#udp = udp;
    this.tcp = new TcpEndpoint(id, host, closeTimeoutMs, () => address);
    this.tcp.listen(tcp);
  }

  /** @param closed Called when the port has closed. */
  static async bind(
    id: string,
    host: Host,
    faults: Iterable<NetworkFault>,
    options: PortOptions,
    closed: () => void,
  ): Promise<SystemPort> {
    const { bindAddress } = options;
    const wanted = parseHostPort(bindAddress, "bindAddress");
    for (let tries = 1;; tries++) {
      await using undo = new AsyncDisposableStack();
      try {
        const { udp, tcp } = await listenAt(wanted.host, async (hostname) => {
          const backend = await bindBackend(host, hostname, wanted.port);
          const udp = undo.use(new UdpSocket(host, backend));
          return { udp, tcp: undo.use(Deno.listen({ hostname, port: udp.port })) };
        });
        const bound = formatHostPort(isWildcard(wanted.host) ? "0.0.0.0" : wanted.host, udp.port);
        const port = new SystemPort(id, host, faults, bound, udp, tcp, closed);
        undo.move();
        return port;
      } catch (error) {
        const taken = error instanceof Deno.errors.AddrInUse || codeOf(error) === "EADDRINUSE";
        if (!taken || wanted.port !== 0 || tries >= maxTries) {
          throw asListenError(error, bindAddress);
        }
      }
    }
  }

  send(to: string, bytes: Uint8Array): boolean {
    return this.#isCut(to) || this.#udp.send(to, bytes);
  }

  receive(handler: (bytes: Uint8Array, from: string) => void): Disposable {
    return this.#udp.receive((bytes, from) => {
      if (!this.#isCut(from)) handler(bytes, from);
    });
  }

  dial(to: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    return attempt({ host: this.#host, address: to, ...options }, (attempt) => {
      // Across a simulated partition the dial times out.
      if (!this.#isCut(to)) this.tcp.connect(to, attempt);
    });
  }

  accept(handler: (connection: Connection) => void): Disposable {
    return this.tcp.queue.accept(handler);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stopped ??= this.#stop();
  }

  async #stop(): Promise<void> {
    await Promise.all([this.tcp[Symbol.asyncDispose](), this.#udp[Symbol.asyncDispose]()]);
    this.#closed();
  }

  /** Whether an injected network fault blocks this address. */
  #isCut(address: string): boolean {
    for (const fault of this.#faults) if (fault.isCut(address)) return true;
    return false;
  }
}
