/** The dialled and accepted TCP connections of one plugin. Used by `tcp` and `sockets`. */
import { type Connection, type Host, onAbort, parseHostPort } from "../../../core/mod.ts";
import type { Attempt } from "../../shared/network/dialling.ts";
import { AcceptBackoff, AcceptQueue } from "../../shared/network/listening.ts";
import { TcpConnection } from "./connection.ts";

/** How long an aborted dial may still succeed and be closed, in ms. */
const abortGraceMs = 50;

/**
 * Dials and accepts TCP connections. Disposing of it closes its listener and destroys its
 * connections.
 */
export class TcpEndpoint implements AsyncDisposable {
  readonly reception: AcceptBackoff;
  /** Inbound connections waiting to be accepted. */
  readonly queue: AcceptQueue;
  readonly #id: string;
  readonly #host: Host;
  readonly #closeTimeoutMs: number;
  readonly #connections = new Set<TcpConnection>();
  readonly #connecting = new Set<Promise<void>>();
  readonly #stopping = new AbortController();
  #listener: Deno.TcpListener | undefined;
  #accepting: Promise<void> | undefined;

  /** @param address Returns the listen address, for health reports and logs. */
  constructor(id: string, host: Host, closeTimeoutMs: number, address: () => string) {
    this.#id = id;
    this.#host = host;
    this.#closeTimeoutMs = closeTimeoutMs;
    this.queue = new AcceptQueue(host);
    this.reception = new AcceptBackoff(host, address);
  }

  /** Takes ownership of a listener, and starts accepting. */
  listen(listener: Deno.TcpListener): void {
    this.#listener = listener;
    this.#accepting = this.reception.accept(
      listener,
      this.#stopping.signal,
      (socket) => this.queue.push(this.#connection(socket)),
    );
  }

  /** Carries out an attempt to connect to `host:port`. */
  connect(address: string, attempt: Attempt<Connection>): void {
    const { host, port } = parseHostPort(address);
    if (this.#stopping.signal.aborted) throw new Error("the transport has stopped");
    const signal = AbortSignal.any([attempt.signal, this.#stopping.signal]);
    const hostname = host === "" ? "127.0.0.1" : host;
    const connecting = this.#dial(hostname, port, signal).then((socket) => {
      if (signal.aborted) return socket.close();
      attempt.succeed(this.#connection(socket));
    }, attempt.fail).finally(() => this.#connecting.delete(connecting));
    this.#connecting.add(connecting);
  }

  /**
   * Deno leaks the socket of a `connect` whose signal aborts just as it succeeds. So the abort is
   * passed on only if the connection is still pending a moment later.
   */
  async #dial(hostname: string, port: number, signal: AbortSignal): Promise<Deno.TcpConn> {
    const late = new AbortController();
    using undo = new DisposableStack();
    undo.use(onAbort(signal, () => {
      const abort = () => void this.#host.barrier().then(() => late.abort());
      undo.use(this.#host.after(abortGraceMs, abort));
    }));
    return await Deno.connect({ hostname, port, signal: late.signal });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort();
    this.#listener?.close();
    this.queue[Symbol.dispose]();
    for (const connection of [...this.#connections]) connection.destroy();
    // A socket that has just connected is closed when its promise settles.
    await Promise.all([this.#accepting, ...this.#connecting]);
  }

  #connection(socket: Deno.TcpConn): TcpConnection {
    const connection = new TcpConnection({
      host: this.#host,
      transport: this.#id,
      socket,
      closeTimeoutMs: this.#closeTimeoutMs,
      gone: (connection) => {
        this.#connections.delete(connection);
        this.queue.forget(connection);
      },
    });
    this.#connections.add(connection);
    return connection;
  }
}
