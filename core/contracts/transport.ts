/**
 * The network layer. A transport carries links between nodes and identifies the peer. A raw port
 * carries datagrams and byte streams without authentication.
 *
 * A transport handles only bytes; the link (protocols/link) frames them into messages.
 */
import type { Principal } from "@mycnet/protocols/identity";
import type { EncryptionLevel } from "@mycnet/protocols/negotiation";
import type { CertifiedName } from "@mycnet/protocols/removals";
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";

/**
 * The result of the transport's peer authentication.
 * - `fiat`: the transport is unauthenticated (memory, tcp), so the peer's hello is trusted.
 * - `verified`: the certificate is valid and names this principal.
 * - `rejected`: the certificate is invalid. The link sends the reason, which TLS would hide.
 */
export type PeerAuthentication =
  | { readonly kind: "fiat" }
  | {
    readonly kind: "verified";
    readonly principal: Principal;
    readonly expiresAt: number;
    /** The names in the certificate chain. Absent if only the principal is known. */
    readonly path?: readonly CertifiedName[];
  }
  | { readonly kind: "rejected"; readonly reason: string };

/** Callbacks of a connection. They must not throw. */
export interface ConnectionHandlers {
  /** Receives bytes in order, as a plain Uint8Array that is valid only during the call. */
  data(bytes: Uint8Array): void;
  /** Called exactly once, last, when the connection closes. No `error` after a clean close. */
  closed(error?: Error): void;
}

/** A reliable, ordered, full-duplex byte stream. */
export interface Connection {
  /** The instance id of the transport plugin, e.g. `"tls"`. */
  readonly transport: string;
  /** The local address, e.g. `"127.0.0.1:7000"`. */
  readonly localAddress: string;
  /** The remote address. */
  readonly remoteAddress: string;
  /** The id of the relay node. Absent for a direct connection. */
  readonly via?: string | undefined;
  /** The result of authenticating the peer. */
  readonly authentication: PeerAuthentication;
  /**
   * Revalidates the peer against the current trust roots and time. Returns the reason if it would
   * now be rejected, otherwise undefined. Absent on unauthenticated transports.
   */
  distrust?(): string | undefined;
  /** The encryption level: `none` for plaintext, `standard` for mutual TLS 1.3. */
  readonly encryption: EncryptionLevel | "none";
  /** Starts delivering data. Call it once. Until then, data waits in the socket's buffer. */
  open(handlers: ConnectionHandlers): void;
  /**
   * Writes all of `bytes`. At most one write may be outstanding: `written` runs
   * when the bytes may be reused and the next write may start. If the
   * connection fails, `closed` runs and `written` does not.
   * `written` never runs inside `write` itself.
   */
  write(bytes: Uint8Array, written: () => void): void;
  /** Stops reading until `resume`, to apply backpressure. Bytes already read may still arrive. */
  pause(): void;
  /** Resumes reading. */
  resume(): void;
  /** Flushes and closes. `closed` follows within the transport's `closeTimeoutMs` (default 2 s). */
  close(): void;
  /** Closes immediately and discards unsent data. `closed` follows. */
  destroy(): void;
}

/** Dials and accepts the connections that carry links. */
export interface Transport {
  /** The instance id of the plugin. */
  readonly id: string;
  /** The address scheme, e.g. `"tls"`, `"tcp"` or `"memory"`, as in `tls://host:port`. */
  readonly scheme: string;
  /**
   * The listen addresses as `scheme://host:port`, with the advertised host if configured, otherwise
   * the bound one. For a wildcard host, `Peers.addresses` has the addresses that peers are told.
   * Empty if the node only dials.
   */
  readonly addresses: readonly string[];
  /** Where it listens, whatever it advertises. Multi-homing needs it beside an advertised host. */
  readonly bound?: { readonly host: string; readonly port: number } | undefined;
  /**
   * Connects and completes the transport's own handshake.
   * @param address `host:port`, without the scheme.
   * @throws `unreachable`, `timeout`, `aborted`, or `overloaded` if the process is out of file
   * descriptors. The message names the address and the remedy.
   */
  dial(address: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection>;
  /**
   * Resolves `address` to all addresses that it currently points to, in the form that `dial` takes.
   * Absent if each address of this transport identifies exactly one host.
   * @throws as `dial`.
   */
  resolve?(
    address: string,
    options: { signal: AbortSignal; timeoutMs: number },
  ): Promise<readonly string[]>;
  /**
   * Returns fallback addresses, with their scheme, for a node whose own addresses do not respond.
   * Absent if this transport has no alternative paths.
   */
  detours?(id: string): readonly string[];
  /**
   * Runs this transport's handshake over a connection that is not yet open. It takes ownership of
   * the connection, and destroys it on failure. Absent on unauthenticated transports.
   * @throws as `dial`.
   */
  secure?(
    carrier: Connection,
    options: { role: "dialer" | "acceptor"; signal: AbortSignal; timeoutMs: number },
  ): Promise<Connection>;
  /**
   * Subscribes to inbound connections, starting with the backlog (at most 128; further ones are
   * closed). Only one subscriber is allowed at a time.
   */
  accept(handler: (connection: Connection) => void): Disposable;
}

/** The capability token of {@linkcode Transport}. A node may have several providers. */
export const transport: Capability<Transport> = capability("transport");

/**
 * The slot for the handler of join connections, which use the `mycnet-join` protocol and have no
 * certificate yet. The first contribution is used, and must not throw. Without one, join
 * connections are closed.
 */
export const joinAcceptors: Slot<(connection: Connection) => void> = slot("transport.joins");

// Datagrams may be lost, duplicated or reordered, and the sender's address may be forged. The
// receiver must authenticate them.

/** A bound datagram socket. It is bound when the plugin's setup resolves. */
export interface Datagrams {
  /** The instance id of the plugin. */
  readonly id: string;
  /** The bound address, `host:port`. */
  readonly address: string;
  /** The maximum datagram size in bytes, chosen to avoid fragmentation. */
  readonly maxBytes: number;
  /**
   * Sends a datagram without blocking; the bytes may be reused at once. Returns false if it was
   * dropped locally (full buffer, unresolvable address or stopped plugin). True does not imply
   * delivery.
   * @param to `host:port`.
   * @throws `too_large` above `maxBytes`; `address_invalid` if `to` is not host:port.
   */
  send(to: string, bytes: Uint8Array): boolean;
  /**
   * Subscribes to datagrams, which are dropped while there is no subscriber. The handler must not
   * throw, and the bytes are valid only during the call.
   * @throws `duplicate_handler` if there is already a subscriber.
   */
  receive(handler: (bytes: Uint8Array, from: string) => void): Disposable;
}

/** The capability token of {@linkcode Datagrams}. */
export const datagrams: Capability<Datagrams> = capability("datagrams");

// Sockets: raw ports for protocols with their own encryption, such as gossip. A port carries
// datagrams and byte streams on one port number, and authenticates neither.

/** Options for binding a port. */
export interface PortOptions {
  /** The `host:port` to bind. Port 0 picks one that is free for both datagrams and streams. */
  readonly bindAddress: string;
}

/** A port bound for both datagrams and byte streams. Disposing of it closes everything. */
export interface Port extends Datagrams, AsyncDisposable {
  /**
   * Opens a stream.
   * @param to `host:port`; a name is resolved.
   * @throws with `code` `"unreachable"`, `"timeout"` or `"aborted"`.
   */
  dial(to: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection>;
  /** Subscribes to inbound streams, starting with a backlog of up to 128. One subscriber only. */
  accept(handler: (connection: Connection) => void): Disposable;
}

/** Binds raw, unauthenticated ports. */
export interface Sockets {
  /** The instance id of the plugin. */
  readonly id: string;
  /**
   * Binds a port. Its `address` has the host as given, even a wildcard, and the actual port.
   * @throws `address_in_use` or `address_invalid`.
   */
  bind(options: PortOptions): Promise<Port>;
}

/** The capability token of {@linkcode Sockets}. */
export const sockets: Capability<Sockets> = capability("sockets");

// Fault injection, for testing how a cluster handles network failures.

/** Injects network faults between this node and its peers. */
export interface NetworkFault {
  /** Wraps a link's connection. */
  connection(connection: Connection): Connection;
  /** True if gossip to and from this `host:port` is blocked. */
  isCut(address: string): boolean;
}

/** The capability token of {@linkcode NetworkFault}. A node has no provider by default. */
export const networkFault: Capability<NetworkFault> = capability("fault");
