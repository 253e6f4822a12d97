/**
 * The HTTP server of the admin endpoint and the public gateway.
 *
 * Deno's server ends at the first accept error, and never closes a connection that is idle or whose
 * body never ends. So whenever a listener of this node runs out of resources
 * (plugins/shared/network/listening.ts), the server is replaced on the same port: in-flight responses get a
 * grace period, all connections are closed, and a new server listens. Idle clients therefore cannot
 * hold resources that others need. A renewed certificate also replaces the server, but closes no
 * connections.
 *
 * A public server is replaced first. If that frees enough descriptors, the admin server keeps its
 * connections. If it has ended meanwhile, it keeps serving them alongside its replacement.
 *
 * Stopping has two steps. In-flight responses, such as the response to `leave`, get time to finish.
 * Then everything still open, such as an endless event stream, is closed. Deno's graceful shutdown
 * would wait for such a stream forever, and cannot be interrupted. But only that shutdown closes
 * the port before the responses finish, so `close` uses it, for callers that end their own streams.
 */
import { timingSafeEqual } from "node:crypto";
import { isIP } from "node:net";
import {
  codeOf,
  errorFields,
  formatHostPort,
  type HealthReport,
  type Host,
  type HostPort,
  inCleanContext,
  isLoopback,
  MycnetError,
  raceTimeout,
  RateLimitedLogger,
  textOf,
  topic,
} from "../../../core/mod.ts";
import { AcceptBackoff, resourcesExhausted } from "../network/listening.ts";
import { isBrokenResponse } from "./broken_response.ts";
import { problem, problemOf, problemResponse } from "./problem.ts";
import { bearerToken, tokenDigest } from "./token_files.ts";

/** The interval between attempts to listen while the old server releases the port, in ms. */
const retryMs = 5;
/** The grace period for in-flight responses when resources are exhausted, in ms. */
const graceMs = 500;
/**
 * The time allowed for sending the last response, in ms. Deno reports a response complete once the
 * connection has buffered it, and closing the connection then would lose it.
 */
const flushMs = 50;

/** The number of free descriptors at which resources no longer count as exhausted. */
const minFreeDescriptors = 16;
/** The maximum number of ended servers that keep their connections. */
const maxEndedServers = 256;

/**
 * Emitted when a public server closes its connections. The promise tells whether that freed enough
 * descriptors.
 */
const freeingDescriptors = topic<Promise<boolean>>("http.making_room");

/**
 * Tests for free descriptors by opening some on a free port, because the system does not report
 * their number.
 */
function hasFreeDescriptors({ host: hostname, port }: HostPort): boolean {
  using taken = new DisposableStack();
  try {
    for (let i = 0; i < minFreeDescriptors; i++) {
      taken.use(Deno.listen({ hostname, port, reusePort: true }));
    }
    return true;
  } catch {
    return false;
  }
}

interface ServerOptions {
  readonly name?: string;
  readonly tls?: KeyPair;
  /** True if untrusted clients reach the server, so that it frees its descriptors first. */
  readonly isPublic?: boolean;
}

type Answer = (request: Request, info: Deno.ServeHandlerInfo<Deno.NetAddr>) => Promise<Response>;

/** A certificate with its chain, and its key, both PEM. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

/** A server that runs until disposed. */
export class AdminServer implements AsyncDisposable {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #answer: Answer;
  readonly #drainMs: number;
  readonly #acceptBackoff: AcceptBackoff;
  readonly #subscriptions = new DisposableStack();
  readonly #stop = new AbortController();
  /** Closes the listening server's connections, and waits for it to end. */
  #cut: (() => Promise<void>) | undefined;
  /** The same function for each ended server that still serves its connections. */
  readonly #endedServers: (() => Promise<void>)[] = [];
  #hasEnded = false;
  /** The payload of {@linkcode freeingDescriptors} for the current exhaustion. */
  #freedDescriptors: Promise<boolean> | undefined;
  #bound: HostPort;
  #tls: KeyPair | undefined;
  #server: Deno.HttpServer<Deno.NetAddr>;
  #replacing: Promise<void> | undefined;
  #inFlight = 0;
  #drained: (() => void) | undefined;
  #idle: PromiseWithResolvers<void> | undefined;
  /** Resolves when a server whose port was closed has no connection left. */
  #closed: Promise<void> | undefined;
  #answeredAt = -Infinity;
  readonly #done = () => {
    this.#answeredAt = this.#host.now();
    if (--this.#inFlight > 0) return;
    this.#drained?.();
    this.#idle?.resolve();
    this.#idle = undefined;
  };

  /**
   * Starts listening.
   * @param drainMs how long in-flight responses may take once the server stops.
   * @throws `address_in_use` or `address_invalid`.
   */
  constructor(
    host: Host,
    bind: HostPort,
    answer: Answer,
    drainMs: number,
    { name = "admin", tls, isPublic = false }: ServerOptions = {},
  ) {
    this.#tls = tls;
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#answer = answer;
    this.#drainMs = drainMs;
    this.#bound = bind;
    this.#acceptBackoff = new AcceptBackoff(
      host,
      () => formatHostPort(bind.host, this.#bound.port),
    );
    try {
      this.#server = inCleanContext(() => this.#listen());
    } catch (error) {
      if (codeOf(error) === "needs_deno") throw error;
      const inUse = error instanceof Deno.errors.AddrInUse;
      throw new MycnetError(
        inUse ? "address_in_use" : "address_invalid",
        `${name} cannot listen on ${formatHostPort(bind.host, bind.port)}: ${textOf(error)}`,
        { cause: error },
      );
    }
    this.#bound = { host: bind.host, port: this.#server.addr.port };
    if (!isPublic) {
      this.#subscriptions.use(
        host.on(freeingDescriptors, (it) => void (this.#freedDescriptors = it)),
      );
    }
    this.#subscriptions.use(host.on(resourcesExhausted, () => {
      this.#replacing ??= isPublic ? this.#recoverPublic() : this.#recoverAdmin();
      if (isPublic && this.#freedDescriptors !== undefined) {
        host.emit(freeingDescriptors, this.#freedDescriptors);
      }
    }));
  }

  /** The bound address, with the actual port. */
  get bound(): HostPort {
    return this.#bound;
  }

  /** Presents this certificate to new connections, if it has changed. */
  renew(tls: KeyPair): void {
    if (tls.cert === this.#tls?.cert) return;
    this.#tls = tls;
    if (this.#replacing !== undefined) return;
    this.#server.shutdown().catch(() => {}); // It may have ended by itself.
    this.#replacing = this.#replaceServer();
  }

  /** Degraded while the server cannot accept connections. */
  health(): HealthReport {
    return this.#acceptBackoff.health();
  }

  /** Closes the port and idle connections. Requests in flight are answered. */
  close(): void {
    this.#subscriptions.dispose();
    this.#stop.abort();
    if (this.#replacing !== undefined) return;
    if (this.#inFlight === 0 && this.#host.now() - this.#answeredAt >= flushMs) {
      this.#closed = this.#cutAll();
      this.#cut = undefined;
      return;
    }
    this.#cut = undefined; // Aborting after a shutdown would throw an uncatchable error.
    this.#server.unref();
    this.#closed = this.#server.shutdown().catch(() => {});
  }

  /** Resolves when no request is in flight. */
  async idle(): Promise<void> {
    if (this.#inFlight > 0) await (this.#idle ??= Promise.withResolvers()).promise;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#subscriptions.dispose();
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#drained = resolve;
    if (this.#inFlight > 0) {
      using _limit = this.#host.after(this.#drainMs, resolve);
      await promise;
    }
    const flushed = this.#answeredAt + flushMs - this.#host.now();
    if (flushed > 0) await this.#host.sleep(flushed);
    this.#stop.abort();
    await this.#replacing;
    await this.#cutAll();
    if (this.#closed !== undefined) await raceTimeout(this.#host, flushMs, this.#closed, () => {});
  }

  #listen(): Deno.HttpServer<Deno.NetAddr> {
    const cut = new AbortController();
    const server = Deno.serve({
      hostname: this.#bound.host,
      port: this.#bound.port,
      signal: cut.signal,
      onListen() {},
      onError: (error) => this.#failed(error),
      ...this.#tls,
    }, (request, info) => {
      if (this.#drained !== undefined) {
        return problemResponse(
          { ...problem("closed", "the node is stopping"), mayHaveRun: false },
          { connection: "close" },
        );
      }
      this.#inFlight++;
      info.completed.then(this.#done, this.#done);
      return this.#answer(request, info);
    });
    this.#hasEnded = false;
    const finished = server.finished.catch((error) => {
      if (cut.signal.aborted) return;
      this.#hasEnded = true;
      this.#acceptBackoff.failed(error);
    });
    this.#cut = async () => {
      cut.abort();
      await finished;
      await server.shutdown().catch(() => {}); // Only this releases a server that has failed.
    };
    return server;
  }

  /** Deno also calls this when a response's body fails, and would print the error itself. */
  #failed(error: unknown): Response {
    if (!isBrokenResponse(error)) {
      this.#log.say("error", "An HTTP response failed", errorFields(error));
    }
    return problemResponse(problemOf(undefined));
  }

  async #cutAll(): Promise<void> {
    await Promise.all([...this.#endedServers.splice(0), this.#cut].map((cut) => cut?.()));
  }

  #wait(ms = this.#inFlight > 0 ? graceMs : flushMs): Promise<void> {
    return this.#host.sleep(ms, this.#stop.signal).catch(() => {});
  }

  async #recoverPublic(): Promise<void> {
    await (this.#freedDescriptors = (async () => {
      await this.#wait();
      await this.#cutAll();
      await this.#wait(flushMs); // Sockets are closed a moment after their server.
      return hasFreeDescriptors(this.#bound);
    })());
    await this.#replaceServer();
  }

  async #recoverAdmin(): Promise<void> {
    await this.#wait();
    if (!await this.#freedDescriptors || this.#endedServers.length >= maxEndedServers) {
      await this.#cutAll();
    } else if (this.#hasEnded) this.#endedServers.push(this.#cut!);
    else return this.#replacing = this.#freedDescriptors = undefined;
    await this.#replaceServer();
  }

  /** Starts the replacement server as soon as the port is free. */
  async #replaceServer(): Promise<void> {
    this.#cut = undefined; // Aborting after a shutdown would throw an uncatchable error.
    let waitMs = retryMs;
    while (true) {
      await this.#wait(waitMs);
      if (this.#stop.signal.aborted) return;
      try {
        this.#server = inCleanContext(() => this.#listen());
        break;
      } catch (error) {
        const isHeld = error instanceof Deno.errors.AddrInUse;
        waitMs = isHeld ? retryMs : this.#acceptBackoff.failed(error);
      }
    }
    this.#replacing = this.#freedDescriptors = undefined;
  }
}

// The code below checks a request's token and Host header.
//
// The token is compared by digest and in constant time. The Host check prevents DNS rebinding: a
// page in a local browser can make its own name resolve to 127.0.0.1, but cannot make the browser
// send another Host. An IP literal cannot be rebound, so a node that listens beyond loopback
// accepts any IP literal. Names other than `localhost` must be listed.

/** A Host header without its port and brackets. */
function hostOf(host: string): string {
  return host.replace(/:\d*$/, "").replace(/^\[(.*)\]$/, "$1").replace(/\.$/, "").toLowerCase();
}

/**
 * Creates the check of the Host header.
 * @param bound the host that the endpoint listens on; loopback if it has no socket.
 * @param allowed additional names.
 */
export function hostCheck(
  bound: string,
  allowed: readonly string[],
): (request: Request) => void {
  const names = new Set(allowed.map((it) => it.toLowerCase()));
  const anyAddress = !isLoopback(bound);
  if (anyAddress) names.add(bound.toLowerCase());
  let lastAllowed: string | undefined;
  return (request) => {
    const authority = request.headers.get("host") ?? new URL(request.url).host;
    if (authority === lastAllowed) return;
    const host = hostOf(authority);
    if (!(isLoopback(host) || names.has(host) || (anyAddress && isIP(host) !== 0))) {
      throw new MycnetError("host_refused", `the host ${JSON.stringify(host)} is not allowed`);
    }
    lastAllowed = authority;
  };
}

/** Makes the check of `Authorization: Bearer <token>`. */
export function tokenCheck(token: string): (request: Request) => void {
  const expected = tokenDigest(token);
  return ({ headers }) => {
    if (!headers.has("authorization")) {
      throw new MycnetError("unauthenticated", "no token was presented");
    }
    const shown = bearerToken(headers);
    if (shown === undefined || !timingSafeEqual(tokenDigest(shown), expected)) {
      throw new MycnetError("unauthenticated", "the token is not valid for this node");
    }
  };
}
