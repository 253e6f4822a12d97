/**
 * Accepting connections: backoff after accept errors, a queue from a transport to its one
 * subscriber, and a bound on unauthenticated connections.
 *
 * Accepting fails when the process or machine is out of file descriptors, memory or buffers, or
 * when a client disconnects while queued. These errors are transient, so a listener retries with
 * growing delays. Health reports the reason meanwhile. It is logged only once a minute, so that the
 * log cannot fill the disk.
 *
 * Other users of the exhausted resource matter more than unauthenticated clients. Every listener of
 * the node is therefore notified (`resourcesExhausted`), and closes half of its pending handshakes.
 */
import {
  backoffMs,
  codeOf,
  type Connection,
  errorFields,
  formatHostPort,
  type HealthReport,
  holderOf,
  type Host,
  type HostPort,
  isDeno,
  MycnetError,
  parseHostPort,
  textOf,
  type Timer,
  type Topic,
  topic,
} from "../../../core/mod.ts";

/**
 * Emitted when a listener cannot accept connections. Subscribers close some unauthenticated
 * connections.
 */
export const resourcesExhausted: Topic<void> = topic("net.shortage");

const remedy = "; raise the open file limit (ulimit -n, or LimitNOFILE in systemd)";

/** The backoff between attempts to accept. */
const backoff = { initial: 50, cap: 1000, least: 1 };
/** The minimum interval between log lines, in ms. */
const logIntervalMs = 60_000;
/**
 * Added to a wait before a listener counts as healthy again, to allow for a busy process, in ms.
 */
const slackMs = 1500;

/** Handles a listener's accept errors with backoff, health reports and logging. */
export class AcceptBackoff {
  readonly #host: Host;
  readonly #address: () => string;
  #lastError = "";
  #untilMs = -Infinity;
  #failures = 0;
  #loggedMs = -Infinity;

  /** @param address where it listens, for the log. */
  constructor(host: Host, address: () => string) {
    this.#host = host;
    this.#address = address;
    prepareForExhaustion();
  }

  /** Degraded while connections cannot be accepted. */
  health(): HealthReport {
    if (this.#host.now() >= this.#untilMs) return { status: "healthy" };
    return { status: "degraded", reason: `cannot accept connections: ${this.#lastError}` };
  }

  /** Records an accept error, and returns the delay before the next attempt, in ms. */
  failed(error: unknown): number {
    const now = this.#host.now();
    if (now >= this.#untilMs) this.#failures = 0;
    const waitMs = backoffMs(backoff, this.#failures++, 0);
    this.#untilMs = now + waitMs + slackMs;
    this.#lastError = textOf(error) +
      (isOutOfDescriptors(error) ? remedy : "");
    if (now - this.#loggedMs >= logIntervalMs) {
      this.#loggedMs = now;
      this.#host.log.warn("Failed to accept connections; retrying.", {
        address: this.#address(),
        ...errorFields(error),
      });
    }
    this.#host.emit(resourcesExhausted, undefined);
    return waitMs;
  }

  /** Passes each accepted connection to `take`, until the signal aborts. Never rejects. */
  async accept(
    listener: Deno.TcpListener,
    signal: AbortSignal,
    take: (socket: Deno.TcpConn) => void,
  ): Promise<void> {
    while (!signal.aborted) {
      try {
        const socket = await listener.accept();
        if (signal.aborted) return socket.close();
        take(socket);
      } catch (error) {
        await this.backOff(error, signal);
      }
    }
  }

  /** Records an accept error, and waits until the next attempt is due. Never rejects. */
  async backOff(error: unknown, signal: AbortSignal): Promise<void> {
    // Any client can reset a queued connection, which does not mean that resources are exhausted.
    if (signal.aborted || error instanceof Deno.errors.NotConnected) return;
    await this.#host.sleep(this.failed(error), signal).catch(() => {});
  }
}

/**
 * True for an error caused by the process or machine running out of descriptors, memory or buffers.
 */
export function isResourceExhausted(error: unknown): boolean {
  return exhaustionCodes.has(codeOf(error) ?? "") || isOutOfDescriptors(error);
}

const exhaustionCodes: ReadonlySet<string> = new Set(["EMFILE", "ENFILE", "ENOBUFS", "ENOMEM"]);

/** Also matches the message, because errors of Deno.serve have no code. */
function isOutOfDescriptors(error: unknown): boolean {
  return ["EMFILE", "ENFILE"].includes(codeOf(error) ?? "") ||
    /too many open files/i.test(textOf(error));
}

/**
 * Converts a listen failure into an error with the address and a remedy. Other errors pass through.
 */
export function asListenError(error: unknown, address: string): unknown {
  const code = codeOf(error);
  if (error instanceof Deno.errors.AddrInUse || code === "EADDRINUSE") {
    return new MycnetError(
      "address_in_use",
      `${address} is in use by another process. Set bindAddress to another port, or to port ` +
        "0 to pick a free one",
      { cause: error },
    );
  }
  if (
    error instanceof Deno.errors.AddrNotAvailable || code === "ENOTFOUND" ||
    // node:net reports EINVAL for another machine's address.
    code === "EADDRNOTAVAIL" || code === "EINVAL"
  ) {
    return new MycnetError(
      "address_invalid",
      `${address} is not an address of this machine: set bindAddress to a local address, or ` +
        "to 0.0.0.0 for all interfaces",
      { cause: error },
    );
  }
  return error;
}

/** The maximum number of inbound connections that are held while there is no subscriber. */
export const maxHeldConnections = 128;

/**
 * Passes inbound connections to a subscriber, or holds them until there is one.
 *
 * A transport listens from its setup on, and its subscriber comes later. Connections are held up to
 * a limit that no single client can monopolize. Holding resumes when the subscriber leaves, and
 * held connections are destroyed when the transport stops.
 */
export class AcceptQueue implements Disposable {
  readonly #host: Host;
  readonly #held = new Map<Connection, PendingHandshake>();
  readonly #pending: PendingHandshakes;
  #handler: ((connection: Connection) => void) | undefined;
  #disposed = false;

  constructor(host: Host) {
    this.#host = host;
    this.#pending = new PendingHandshakes(host, () => maxHeldConnections);
  }

  /** The number of held connections. */
  get held(): number {
    return this.#held.size;
  }

  /** Passes a connection to the subscriber, or holds it. */
  push(connection: Connection): void {
    if (this.#disposed) connection.destroy();
    else if (this.#handler === undefined) this.#hold(connection);
    else this.#deliver(connection, this.#handler);
  }

  /** Drops a held connection that is gone. */
  forget(connection: Connection): void {
    const handshake = this.#held.get(connection);
    if (handshake === undefined) return;
    this.#held.delete(connection);
    this.#pending.delete(handshake);
  }

  /**
   * Subscribes, and delivers the held connections first. @throws {MycnetError} `duplicate_handler`
   * if there is a subscriber.
   */
  accept(handler: (connection: Connection) => void): Disposable {
    if (this.#handler !== undefined) {
      throw new MycnetError(
        "duplicate_handler",
        "This transport already has a connection handler",
      );
    }
    this.#handler = handler;
    for (const connection of [...this.#held.keys()]) {
      this.forget(connection);
      this.#deliver(connection, handler);
    }
    return {
      [Symbol.dispose]: () => {
        if (this.#handler === handler) this.#handler = undefined;
      },
    };
  }

  /** Destroys the held connections, and all that are pushed later. */
  [Symbol.dispose](): void {
    this.#disposed = true;
    this.#pending[Symbol.dispose]();
    this.#handler = undefined;
  }

  #hold(connection: Connection): void {
    const handshake: PendingHandshake = {
      from: holderOf(connection),
      progress: () => 0, // Nothing is read from a held connection.
      leave: () => {
        this.#held.delete(connection);
        connection.destroy();
      },
    };
    this.#held.set(connection, handshake);
    this.#pending.enter(handshake);
  }

  #deliver(connection: Connection, handler: (connection: Connection) => void): void {
    try {
      handler(connection);
    } catch (error) {
      this.#host.log.error("Failed to accept a connection", {
        remoteAddress: connection.remoteAddress,
        ...errorFields(error),
      });
      connection.destroy();
    }
  }
}

// The code below bounds unauthenticated connections.
//
// Anyone can connect and stay silent, which holds a slot until the handshake times out. So a new
// connection is never refused. If it exceeds the limit, those with the least progress are evicted,
// as with SYN caches and sshd's MaxStartups. The order of eviction is:
// - connections that sent nothing in the last second;
// - among equals, those whose address holds the most slots;
// - within one address, those that have been idle longest.
//
// A real handshake finishes long before its eviction, even among hundreds of clients that keep
// reconnecting from the same address. A new connection cannot have sent anything yet, so eviction
// is delayed briefly, during which the count may reach twice the limit.

/** How long new connections have to send something before eviction, in ms. */
const evictionDelayMs = 50;
/** How long a connection counts as making progress after it sent something, in ms. */
const progressWindowMs = 1000;

let isPreparedForExhaustion = false;

/**
 * Call this before any client can connect. Deno 2.9 sets two things up lazily, and panics if no
 * file descriptor is left by then. A compiled executable needs neither.
 */
export function prepareForExhaustion(): void {
  if (isPreparedForExhaustion || !isDeno || Deno.build.standalone) return;
  isPreparedForExhaustion = true;
  // Reading an error's stack parses its module again if the cached source map cannot be opened, and
  // a thread's first parse opens /proc/self/maps.
  process.getBuiltinModule("node:module").stripTypeScriptTypes("if (true) {}");
  if (Deno.build.os === "windows") return;
  // 500 ms after its start, Deno listens for SIGUSR1, and the first signal listener opens a socket
  // pair. SIGWINCH is ignored by default, so this listener swallows nothing.
  const ignore = (): void => {};
  Deno.addSignalListener("SIGWINCH", ignore);
  Deno.removeSignalListener("SIGWINCH", ignore);
}

/** A connection that has not authenticated yet. */
export interface PendingHandshake {
  /** The owner of its slot: a network address, or the name in a certificate. */
  readonly from: string;
  /** The amount received so far, in any increasing measure. */
  progress(): number;
  /** Closes the connection after its eviction. */
  leave(): void;
}

interface HandshakeSlot {
  readonly handshake: PendingHandshake;
  progress: number;
  /** When progress was last seen. */
  movedAtMs: number;
}

/** A bounded set of unauthenticated connections, which evicts the slowest. */
export class PendingHandshakes implements Disposable {
  readonly #host: Pick<Host, "now" | "after" | "barrier">;
  readonly #limit: () => number;
  readonly #slots = new Map<PendingHandshake, HandshakeSlot>();
  #evictionTimer: Timer | undefined;

  /** @param most the limit, which may be exceeded briefly. It is read at each use. */
  constructor(host: Pick<Host, "now" | "after" | "barrier">, most: () => number) {
    this.#host = host;
    this.#limit = most;
  }

  get size(): number {
    return this.#slots.size;
  }

  /** Adds a new connection. */
  enter(handshake: PendingHandshake): void {
    this.#slots.set(handshake, { handshake, progress: 0, movedAtMs: this.#host.now() });
    if (this.#slots.size > 2 * this.#limit()) this.evictTo(this.#limit());
    else if (this.#slots.size > this.#limit()) this.#scheduleEviction();
  }

  /**
   * Removes a connection that has authenticated or closed. Returns false if it was already evicted.
   */
  delete(handshake: PendingHandshake): boolean {
    return this.#slots.delete(handshake);
  }

  /** Evicts connections until at most `most` remain. */
  evictTo(most: number): void {
    const excess = this.#slots.size - most;
    if (excess <= 0) return;
    for (const { handshake } of this.#evictionOrder().slice(0, excess)) {
      this.#slots.delete(handshake);
      handshake.leave();
    }
  }

  /** Evicts all connections. */
  [Symbol.dispose](): void {
    this.#evictionTimer?.[Symbol.dispose]();
    this.evictTo(0);
  }

  #scheduleEviction(): void {
    this.#evictionTimer ??= this.#host.after(evictionDelayMs, () => {
      // Read pending input first, however busy this process was.
      this.#host.barrier().then(() => {
        this.#evictionTimer = undefined;
        this.evictTo(this.#limit());
      });
    });
  }

  /** Returns all connections in eviction order. */
  #evictionOrder(): HandshakeSlot[] {
    const now = this.#host.now();
    const held = new Map<string, number>();
    const ranked: { place: HandshakeSlot; isMoving: boolean; rank: number }[] = [];
    for (const place of this.#slots.values()) {
      const progress = place.handshake.progress();
      if (progress === place.progress) continue;
      place.progress = progress;
      place.movedAtMs = now;
    }
    const latestFirst = [...this.#slots.values()].reverse().sort((a, b) =>
      b.movedAtMs - a.movedAtMs
    );
    for (const place of latestFirst) {
      const isMoving = place.progress > 0 && now - place.movedAtMs < progressWindowMs;
      const key = `${isMoving} ${place.handshake.from}`;
      const rank = held.get(key) ?? 0;
      held.set(key, rank + 1);
      ranked.push({ place, isMoving, rank });
    }
    // If one address holds more slots than another, its excess goes before any of the other's.
    return ranked.reverse()
      .sort((a, b) => Number(a.isMoving) - Number(b.isMoving) || b.rank - a.rank)
      .map(({ place }) => place);
  }
}

/** Checks that a TCP port can be opened. @throws `address_in_use` or `address_invalid`. */
export function checkFree({ host: hostname, port }: HostPort): void {
  try {
    Deno.listen({ hostname, port }).close();
  } catch (error) {
    throw asListenError(error, formatHostPort(hostname, port));
  }
}

/** Checks that a listener could move to another address. @throws as {@linkcode checkFree}. */
export function checkRebind(current: string | undefined, next: string | undefined): void {
  if (next === undefined || next === current) return;
  const { host, port } = parseHostPort(next, "bindAddress");
  const isOwnPort = current !== undefined && parseHostPort(current).port === port;
  try {
    checkFree({ host: host || "0.0.0.0", port: isOwnPort ? 0 : port });
  } catch (error) {
    // The next process may have other permissions.
    if (!(error instanceof Deno.errors.NotCapable)) throw error;
  }
}
