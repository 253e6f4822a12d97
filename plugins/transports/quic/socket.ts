/**
 * UDP sockets, and their reuse within one process.
 *
 * Deno frees the port of a closed `QuicEndpoint` only at some later garbage collection, and a closed
 * endpoint cannot listen again. A plugin that is reloaded would find its own port in use. So a
 * socket that is no longer needed is parked for the next listener: it stays open, and accepts nothing.
 *
 * A listener is never stopped. Deno 2.9 aborts the process if a packet then arrives for a connection
 * attempt that was still waiting to be accepted. Garbage collection stops a listener too.
 */
import { formatHostPort, type HostPort, listenAt } from "../../../core/mod.ts";

/** The most sockets that stay parked. Above it, the oldest is left to the garbage collector. */
const maxParked = 16;
const parked = new Map<string, ListeningSocket>();
/** The endpoints of stopped dialers, by local host. */
const parkedDialEndpoints = new Map<string, Deno.QuicEndpoint[]>();

/** Returns an endpoint to dial from. It is a parked one if possible, so a reload costs no socket. */
export function takeDialEndpoint(hostname: string): Deno.QuicEndpoint {
  return parkedDialEndpoints.get(hostname)?.pop() ?? new Deno.QuicEndpoint({ hostname });
}

/** Keeps an endpoint for the next dialer. No connection attempt may be pending. */
export function parkDialEndpoint(hostname: string, endpoint: Deno.QuicEndpoint): void {
  const endpoints = parkedDialEndpoints.get(hostname) ?? [];
  parkedDialEndpoints.set(hostname, endpoints);
  if (endpoints.length < maxParked) endpoints.push(endpoint);
  else endpoint.close();
}

/** A bound endpoint. */
export class ListeningSocket {
  readonly endpoint: Deno.QuicEndpoint;
  /** Collecting an old listener would also stop its successor, so all are kept: one per reload. */
  readonly #listeners: Deno.QuicListener[] = [];
  readonly #key: string;

  private constructor(hostname: string, port: number) {
    this.endpoint = new Deno.QuicEndpoint({ hostname, port });
    this.#key = formatHostPort(hostname, this.endpoint.addr.port);
  }

  /** Binds a socket, or takes the one that is parked at that address. */
  static bind({ host, port }: HostPort): Promise<ListeningSocket> {
    return listenAt(host, (hostname) => {
      const key = formatHostPort(hostname, port);
      const socket = parked.get(key);
      parked.delete(key);
      return socket ?? new ListeningSocket(hostname, port);
    });
  }

  /** Starts listening. */
  listen(options: Deno.QuicListenOptions): Deno.QuicListener {
    const listener = this.endpoint.listen(options);
    this.#listeners.push(listener);
    return listener;
  }

  /** Keeps the socket for the next `bind`. No accept may be pending. */
  park(): void {
    parked.set(this.#key, this);
    if (parked.size <= maxParked) return;
    const [key, oldest] = parked.entries().next().value!;
    parked.delete(key);
    void oldest.close();
  }

  /** Closes the socket permanently, and discards the connection attempts that wait. */
  async close(): Promise<void> {
    this.endpoint.close();
    const listener = this.#listeners.at(-1);
    try {
      while (listener !== undefined) (await listener.incoming()).ignore();
    } catch {
      // None is left.
    }
  }
}
