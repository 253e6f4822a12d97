/**
 * A UDP socket.
 *
 * Sending never blocks. Each packet is copied, because the system reads it later, and is dropped if
 * too many are in flight. The failure of one packet (no route, an ICMP refusal) does not fail the
 * socket.
 */
import { createSocket, type Socket } from "node:dgram";
import { isIP } from "node:net";
import {
  errorFields,
  formatHostPort,
  type Host,
  MycnetError,
  parseHostPort,
} from "../../../core/mod.ts";

/** The largest payload of a UDP packet over IPv4, in bytes. */
export const maxUdpBytes = 65_507;
/** Maximum packets passed to the system and not yet sent. */
const maxSending = 1024;
/** Maximum total size of those packets. */
const maxSendingBytes = 4 * 1024 * 1024;
/** Maximum cached parsed addresses. */
const maxAddresses = 65_536;

/** A bound UDP socket. */
export class UdpSocket implements AsyncDisposable {
  readonly #host: Host;
  readonly #backend: UdpBackend;
  readonly #receiving: Promise<void>;
  readonly #targets = new Map<string, UdpTarget>();
  #handler: ((bytes: Uint8Array, from: string) => void) | undefined;
  #sending = 0;
  #sendingBytes = 0;
  #closed = false;

  /** Takes ownership of a bound socket. */
  constructor(host: Host, backend: UdpBackend) {
    this.#host = host;
    this.#backend = backend;
    this.#receiving = backend.receive((bytes, from) => this.#arrived(bytes, from));
  }

  get port(): number {
    return this.#backend.port;
  }

  /** See `Datagrams.send`. */
  send(to: string, bytes: Uint8Array): boolean {
    if (bytes.length > maxUdpBytes) {
      throw new MycnetError(
        "too_large",
        `a datagram of ${bytes.length} bytes exceeds the UDP limit of ${maxUdpBytes}`,
      );
    }
    const target = this.#target(to);
    if (
      this.#closed || this.#sending >= maxSending ||
      this.#sendingBytes + bytes.length > maxSendingBytes
    ) return false;
    const { length } = bytes;
    this.#sending++;
    this.#sendingBytes += length;
    const sent = () => {
      this.#sending--;
      this.#sendingBytes -= length;
    };
    this.#backend.send(new Uint8Array(bytes), target).then(sent, sent);
    return true;
  }

  /** See `Datagrams.receive`. */
  receive(handler: (bytes: Uint8Array, from: string) => void): Disposable {
    if (this.#handler !== undefined) {
      throw new MycnetError("duplicate_handler", "a datagram handler is already registered");
    }
    this.#handler = handler;
    return {
      [Symbol.dispose]: () => {
        if (this.#handler === handler) this.#handler = undefined;
      },
    };
  }

  /** Closes the socket. Packets in flight are still sent. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#handler = undefined;
    this.#backend.close();
    await this.#receiving;
  }

  #arrived(bytes: Uint8Array, from: string): void {
    try {
      this.#handler?.(bytes, from);
    } catch (error) {
      this.#host.log.error("Datagram handler failed.", { from, ...errorFields(error) });
    }
  }

  #target(to: string): UdpTarget {
    const known = this.#targets.get(to);
    if (known !== undefined) return known;
    const { host, port } = parseHostPort(to);
    if (this.#targets.size >= maxAddresses) this.#targets.clear();
    const target: UdpTarget = { hostname: host, port };
    this.#targets.set(to, target);
    return target;
  }
}

// UDP backends: `Deno.listenDatagram`, which has twice the throughput, or node:dgram if that is not
// enabled (`"unstable": ["net"]` in deno.json).

/** A packet's destination. */
export interface UdpTarget {
  readonly hostname: string;
  readonly port: number;
}

/** A minimal interface to a bound UDP socket. */
export interface UdpBackend {
  readonly port: number;
  /** Sends one packet; the bytes are read until the promise settles. Rejects when the system refuses it. */
  send(bytes: Uint8Array, to: UdpTarget): Promise<unknown>;
  /**
   * Calls `packet` for each datagram, whose bytes are valid only during the call. Resolves when the
   * socket closes.
   */
  receive(packet: (bytes: Uint8Array, from: string) => void): Promise<void>;
  close(): void;
}

/** The delay after a failed receive. */
const retryMs = 100;

/** Binds with Deno's API if it is enabled, and otherwise with node:dgram. */
export function bindBackend(host: Host, hostname: string, port: number): Promise<UdpBackend> {
  return typeof Deno.listenDatagram === "function"
    ? bindDeno(host, hostname, port)
    : bindNode(hostname, port);
}

/** Binds with `Deno.listenDatagram`. @throws the system's error. */
// deno-lint-ignore require-await -- what the system refuses must reject, as with the other.
export async function bindDeno(host: Host, hostname: string, port: number): Promise<UdpBackend> {
  const socket = Deno.listenDatagram({ transport: "udp", hostname, port });
  let closed = false;
  return {
    port: (socket.addr as Deno.NetAddr).port,
    send: (bytes, to) =>
      socket.send(bytes, {
        transport: "udp",
        hostname: named(hostname, to.hostname),
        port: to.port,
      }),
    async receive(packet) {
      const buffer = new Uint8Array(65_536);
      while (!closed) {
        try {
          const [bytes, from] = await socket.receive(buffer);
          const { hostname, port } = from as Deno.NetAddr;
          packet(bytes, formatHostPort(hostname, port));
        } catch {
          // An ICMP refusal of an earlier packet surfaces here, on some systems repeatedly.
          if (!closed) await host.sleep(retryMs);
        }
      }
    },
    close() {
      closed = true;
      socket.close();
    },
  };
}

/** Binds with node:dgram. @throws the system's error, with its code. */
export async function bindNode(hostname: string, port: number): Promise<UdpBackend> {
  // No buffer sizes: setting one makes every packet cost an allocation of that size.
  const socket: Socket = createSocket({ type: isIP(hostname) === 6 ? "udp6" : "udp4" });
  const ended = Promise.withResolvers<void>();
  await new Promise<void>((resolve, reject) => {
    socket.once("error", reject);
    // Under node:cluster, the processes would otherwise share one socket.
    socket.bind({ port, address: hostname, exclusive: true }, () => {
      socket.off("error", reject);
      resolve();
    });
  });
  socket.on("error", () => {}); // A refused packet does not fail the socket.
  socket.once("close", () => ended.resolve());
  return {
    port: socket.address().port,
    send: (bytes, to) =>
      new Promise<void>((resolve, reject) =>
        socket.send(
          bytes,
          to.port,
          named(hostname, to.hostname),
          (error) => error ? reject(error) : resolve(),
        )
      ),
    receive(packet) {
      socket.on(
        "message",
        // Converted to a plain Uint8Array, because `slice` of a Buffer shares memory.
        ({ buffer, byteOffset, length }: Uint8Array, { address, port }) =>
          packet(new Uint8Array(buffer, byteOffset, length), formatHostPort(address, port)),
      );
      return ended.promise;
    },
    close: () => void socket.close(),
  };
}

/** Maps an IPv4 address to IPv6 for a dual-stack socket bound to `::`. */
function named(bound: string, hostname: string): string {
  return bound === "::" && isIP(hostname) === 4 ? `::ffff:${hostname}` : hostname;
}
