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
import type { Host } from "../../../core/kernel/host.ts";
import { formatHostPort, type HostPort, networkOf } from "../../../core/kit/address.ts";
import { asListenError, Reception, shortage } from "../../shared/listening.ts";
import { Shares } from "../../../core/kit/shares.ts";
import type { Peer } from "./access.ts";

/** The address of the HTTP server behind the proxy. */
export const behind = { host: "127.0.0.1", port: 0 } as const;

interface Place extends Peer {
  readonly from: string;
  readonly sockets: DisposableStack;
  underWay: number;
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
export class Front implements AsyncDisposable {
  readonly port: number;
  readonly reception: Reception;
  readonly #owned = new DisposableStack();
  readonly #accepting: Promise<void>;
  /** Least recently used first. */
  readonly #places = new Set<Place>();
  /** By the port that the server sees. */
  readonly #byPort = new Map<number, Place>();
  readonly #held = new Shares(Infinity);

  /** Listens. @throws `address_in_use` or `address_invalid`. */
  constructor(host: Host, bind: HostPort, most: number, serverPort: () => number) {
    let listener: Deno.TcpListener;
    try {
      listener = this.#owned.use(Deno.listen({ hostname: bind.host, port: bind.port }));
    } catch (error) {
      throw asListenError(error, formatHostPort(bind.host, bind.port));
    }
    const { signal } = this.#owned.adopt(new AbortController(), (it) => it.abort());
    this.#owned.use(host.on(shortage, () => this.#cut()));
    this.port = listener.addr.port;
    this.reception = new Reception(host, () => formatHostPort(bind.host, this.port));
    this.#accepting = this.reception.accept(listener, signal, (socket) => {
      this.#pass(socket, serverPort()).catch(() => {}); // The client sees its connection close.
      this.#thin(most);
    });
  }

  /**
   * Records a request that has reached the server.
   * @returns its real peer, or undefined if it did not come through this proxy.
   */
  asked(info: Deno.ServeHandlerInfo<Deno.NetAddr>): Peer | undefined {
    const place = this.#byPort.get(info.remoteAddr.port);
    if (place === undefined) return undefined;
    if (this.#places.delete(place)) this.#places.add(place);
    const done = () => void place.underWay--;
    place.underWay++;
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
    this.#cut();
  }

  async #pass(outer: Deno.TcpConn, port: number): Promise<void> {
    using sockets = new DisposableStack();
    const { remoteAddr } = sockets.use(outer);
    const place: Place = { remoteAddr, from: networkOf(remoteAddr.hostname), sockets, underWay: 0 };
    this.#places.add(place);
    this.#held.hold(place.from);
    sockets.defer(() => {
      this.#places.delete(place);
      this.#held.give(place.from);
    });
    using inner = await Deno.connect({ hostname: behind.host, port });
    // Throws if the connection was evicted meanwhile.
    const own = sockets.use(inner).localAddr.port;
    this.#byPort.set(own, place);
    sockets.defer(() => void this.#byPort.delete(own));
    for (const it of [outer, inner]) it.setNoDelay(true);
    void copy(outer, inner);
    await copy(inner, outer);
  }

  #cut(): void {
    for (const { sockets } of this.#places) sockets.dispose();
  }

  #thin(most: number): void {
    const rank = (it: Place) => 2 * this.#held.of(it.from) + Number(it.underWay === 0);
    while (this.#places.size > most) {
      this.#places.keys().reduce((first, it) => rank(it) > rank(first) ? it : first).sockets
        .dispose();
    }
  }
}
