/**
 * Enforces the gateway's connection limit.
 *
 * Deno's HTTP server neither reports nor closes connections, and a stalled TLS handshake outlives
 * even the server. The server therefore listens on loopback, and this proxy accepts connections and
 * forwards their bytes, still encrypted.
 *
 * A new connection is always accepted. If that exceeds the limit, the address with the most
 * connections loses its least recently used one, preferring idle connections.
 */
import {
  FairShareQuota,
  formatHostPort,
  type Host,
  type HostPort,
  networkOf,
} from "../../../../core/mod.ts";
import {
  AcceptBackoff,
  asListenError,
  resourcesExhausted,
} from "../../../shared/network/listening.ts";
import type { Peer } from "./access.ts";

/** The address of the HTTP server behind the proxy. */
export const backendAddress = { host: "127.0.0.1", port: 0 } as const;

interface ConnectionSlot extends Peer {
  readonly from: string;
  readonly sockets: DisposableStack;
  inFlight: number;
}

/** Copies until either end is gone. Never rejects. */
async function copy(from: Deno.Conn, to: Deno.Conn): Promise<void> {
  const bytes = new Uint8Array(16 * 1024);
  try {
    for (let end; (end = await from.read(bytes)) !== null;) {
      for (let at = 0; at < end;) at += await to.write(bytes.subarray(at, end));
    }
  } catch {
    // An error ends the copy like a close.
  }
  await to.closeWrite().catch(() => {});
}

/** A TCP proxy in front of the gateway's HTTP server that limits open connections. */
export class ConnectionLimiter implements AsyncDisposable {
  readonly port: number;
  readonly acceptBackoff: AcceptBackoff;
  readonly #owned = new DisposableStack();
  readonly #accepting: Promise<void>;
  /** Least recently used first. */
  readonly #slots = new Set<ConnectionSlot>();
  /** By the port that the server sees. */
  readonly #byPort = new Map<number, ConnectionSlot>();
  readonly #quota = new FairShareQuota(Infinity);

  /** Listens. @throws `address_in_use` or `address_invalid`. */
  constructor(host: Host, bind: HostPort, maxOpen: number, serverPort: () => number) {
    let listener: Deno.TcpListener;
    try {
      listener = this.#owned.use(Deno.listen({ hostname: bind.host, port: bind.port }));
    } catch (error) {
      throw asListenError(error, formatHostPort(bind.host, bind.port));
    }
    const { signal } = this.#owned.adopt(new AbortController(), (it) => it.abort());
    this.#owned.use(host.on(resourcesExhausted, () => this.#closeAll()));
    this.port = listener.addr.port;
    this.acceptBackoff = new AcceptBackoff(host, () => formatHostPort(bind.host, this.port));
    this.#accepting = this.acceptBackoff.accept(listener, signal, (socket) => {
      this.#forward(socket, serverPort()).catch(() => {}); // The client sees its connection close.
      this.#evictExcess(maxOpen);
    });
  }

  /**
   * Records a request that has reached the server.
   * @returns its real peer, or undefined if it did not come through this proxy.
   */
  trackRequest(info: Deno.ServeHandlerInfo<Deno.NetAddr>): Peer | undefined {
    const place = this.#byPort.get(info.remoteAddr.port);
    if (place === undefined) return undefined;
    if (this.#slots.delete(place)) this.#slots.add(place);
    const done = () => void place.inFlight--;
    place.inFlight++;
    info.completed.then(done, done);
    return place;
  }

  /** Closes the port. Open connections stay. */
  close(): void {
    this.#owned.dispose();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#owned.dispose();
    await this.#accepting;
    this.#closeAll();
  }

  async #forward(outer: Deno.TcpConn, port: number): Promise<void> {
    using sockets = new DisposableStack();
    const { remoteAddr } = sockets.use(outer);
    const place: ConnectionSlot = {
      remoteAddr,
      from: networkOf(remoteAddr.hostname),
      sockets,
      inFlight: 0,
      keepBusy: () => void place.inFlight++,
      drop: () => sockets.dispose(),
    };
    this.#slots.add(place);
    this.#quota.hold(place.from);
    sockets.defer(() => {
      this.#slots.delete(place);
      this.#quota.give(place.from);
    });
    using inner = await Deno.connect({ hostname: backendAddress.host, port });
    // Throws if the connection was evicted meanwhile.
    const own = sockets.use(inner).localAddr.port;
    this.#byPort.set(own, place);
    sockets.defer(() => void this.#byPort.delete(own));
    for (const it of [outer, inner]) it.setNoDelay(true);
    void copy(outer, inner);
    await copy(inner, outer);
  }

  #closeAll(): void {
    for (const { sockets } of this.#slots) sockets.dispose();
  }

  #evictExcess(maxOpen: number): void {
    const rank = (it: ConnectionSlot) => 2 * this.#quota.of(it.from) + Number(it.inFlight === 0);
    while (this.#slots.size > maxOpen) {
      this.#slots.keys().reduce((first, it) => rank(it) > rank(first) ? it : first).sockets
        .dispose();
    }
  }
}
