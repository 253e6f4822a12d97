/**
 * Adapts a node:tls socket to the `Connection` contract after its handshake.
 *
 * It guarantees one `closed` call, no data after `close`, and a timeout on a graceful close. A
 * write's callback runs when the kernel has the bytes, so only one write is ever buffered. Reads
 * allocate nothing (reads.ts). Before `open` and while paused, the underlying TCP socket is not
 * read (flow.ts), so the peer gets backpressure.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import {
  type Connection,
  type ConnectionHandlers,
  formatHostPort,
  type Host,
  MycnetError,
  type PeerAuthentication,
  type Timer,
} from "../../../core/mod.ts";
import type { PeerTrust } from "./authenticate.ts";
import { Flow } from "./flow.ts";
import { receive } from "./reads.ts";

/** The underlying connection that carries the encrypted bytes. */
export interface Underlay
  extends Pick<Connection, "transport" | "localAddress" | "remoteAddress" | "via"> {
  readonly flow: Pick<Flow, "start" | "stop">;
  /** Delivers the data that the TLS socket decrypts. */
  receive(socket: TLSSocket, data: (bytes: Uint8Array) => void): void;
}

/** Wraps a connected TCP socket. @param transport The instance id of the transport. */
export function overTcp(transport: string, raw: Socket): Underlay {
  return {
    transport,
    localAddress: formatHostPort(raw.localAddress ?? "", raw.localPort ?? 0),
    remoteAddress: formatHostPort(raw.remoteAddress ?? "", raw.remotePort ?? 0),
    flow: new Flow(raw),
    receive: (socket, data) => receive(socket, raw, data),
  };
}

export interface TlsConnectionOptions {
  readonly host: Host;
  readonly socket: TLSSocket;
  readonly underlay: Underlay;
  readonly trust: PeerTrust;
  readonly closeTimeoutMs: number;
  /** Called once when the socket has closed. */
  readonly gone: (connection: TlsConnection) => void;
}

/** One TLS connection. */
export class TlsConnection implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly via: string | undefined;
  readonly authentication: PeerAuthentication;
  readonly encryption = "standard";
  readonly #trust: PeerTrust;
  readonly #host: Host;
  readonly #socket: TLSSocket;
  readonly #underlay: Underlay;
  readonly #closeTimeoutMs: number;
  #handlers: ConnectionHandlers | undefined;
  #paused = false;
  #writing = false;
  #written: (() => void) | undefined;
  #closing: Timer | undefined;
  #over = false;
  #gone = false;
  #error: Error | undefined;
  readonly #wrote = (error?: Error | null): void => {
    const written = this.#written;
    this.#writing = false;
    this.#written = undefined;
    if (error === undefined || error === null) { if (!this.#over) written?.(); }
  };

  constructor(options: TlsConnectionOptions) {
    const { socket, underlay, gone } = options;
    this.transport = underlay.transport;
    this.#trust = options.trust;
    this.authentication = options.trust.authentication;
    this.localAddress = underlay.localAddress;
    this.remoteAddress = underlay.remoteAddress;
    this.via = underlay.via;
    this.#host = options.host;
    this.#socket = socket;
    this.#underlay = underlay;
    this.#underlay.flow.stop();
    this.#closeTimeoutMs = options.closeTimeoutMs;
    socket.setNoDelay(true);
    socket.on("error", (error) => this.#error ??= error);
    socket.on("close", () => {
      this.#gone = this.#over = true;
      this.#closing?.[Symbol.dispose]();
      gone(this);
      if (this.#handlers !== undefined) this.#notifyClosed();
    });
  }

  distrust(): string | undefined {
    return this.#trust.distrust();
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    if (this.#gone) return this.#notifyClosed();
    this.#underlay.receive(this.#socket, (bytes) => {
      if (!this.#over) handlers.data(bytes);
    });
    if (!this.#paused) this.#underlay.flow.start();
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#writing) throw new Error("one write at a time");
    if (this.#over) return;
    this.#writing = true;
    this.#written = written;
    this.#socket.write(bytes, this.#wrote);
  }

  pause(): void {
    this.#paused = true;
    this.#underlay.flow.stop();
  }

  resume(): void {
    this.#paused = false;
    if (this.#handlers !== undefined) this.#underlay.flow.start();
  }

  close(): void {
    if (this.#over) return;
    this.#closing = this.#host.after(this.#closeTimeoutMs, () => this.#socket.destroy());
    this.#over = true;
    this.#socket.end();
    // Data is discarded from here on, but the end of the peer's stream must be seen.
    this.#socket.resume();
    this.#underlay.flow.start();
  }

  destroy(): void {
    this.#over = true;
    this.#socket.destroy();
  }

  #notifyClosed(): void {
    const handlers = this.#handlers!;
    queueMicrotask(() => handlers.closed(this.#failure()));
  }

  /** The socket's error, unless it occurred after `close`. */
  #failure(): Error | undefined {
    const cause = this.#error;
    if (cause === undefined || this.#closing !== undefined) return undefined;
    return new MycnetError(
      "link_lost",
      `The connection to ${this.remoteAddress} was lost: ${cause.message}`,
      { cause },
    );
  }
}
