/**
 * The public gateway's port.
 *
 * A proxy retries a POST elsewhere only if the connection was refused. So the port is open only
 * while the gateway can answer: from the end of the application's start until the gateway stops.
 *
 * Closing a port resets the connections whose request has not been read yet, and a proxy does not
 * retry those. So the port closes in a pause between requests. To bring one about, responses are held
 * back for a moment, since a busy client sends its next request when it gets its last response.
 *
 * The certificate's files are checked every two seconds and reloaded when they match. Until then the
 * old ones are used, and health says why.
 */
import { resolve } from "node:path";
import { AdminServer, type KeyPair } from "../../../shared/http/server.ts";
import {
  formatHostPort,
  type HealthReport,
  type Host,
  type HostPort,
  MycnetError,
  parseHostPort,
  readTextSync,
  sameRaw,
  textOf,
} from "../../../../core/mod.ts";
import { checkFree } from "../../../shared/network/listening.ts";
import type { Peer } from "./access.ts";
import type { Config } from "./config.ts";
import { backendAddress, ConnectionLimiter } from "./front.ts";
import { keyPairIn } from "../../../shared/certificates/pem.ts";

/** Answers a request. Never rejects. */
export type Answer = (request: Request, peer: Peer) => Promise<Response>;

/** How often the certificate's files are checked, and a port that was taken is tried, in ms. */
const pollIntervalMs = 2000;
/** How long the last responses may take to be sent once the calls have ended, in ms. */
const lastAnswersMs = 1000;
/** A gateway that has had a request within this time counts as busy, in ms. */
const busyMs = 1000;
/** The shortest pause between requests in which a busy gateway closes its port, in ms. */
const pauseMs = 100;
/** How long it waits for that pause, in ms. */
const maxHoldMs = 1000;
/** Turns of the event loop in which a waiting request would be accepted and read. */
const quietTurns = 3;
/** The status of an accepted WebSocket, whose headers cannot be changed. */
const switchingProtocols = 101;

/**
 * Returns the connection limit. Plain HTTP is on loopback or behind a proxy, so by default it
 * avoids the cost of front.ts.
 */
export function connectionLimit({ maxConnections, tls }: Config): number | false {
  return maxConnections ?? (tls !== undefined && 16_384);
}

/** @throws `config_invalid` unless both files exist and match. */
export function readKeyPair(
  baseDir: string,
  { certPath, keyPath }: NonNullable<Config["tls"]>,
): KeyPair {
  const read = (source: string) => ({
    source,
    text: readTextSync(resolve(baseDir, source), { lossy: true }),
  });
  try {
    return keyPairIn(read(certPath), read(keyPath));
  } catch (cause) {
    const message = `tls: cannot use ${certPath} and ${keyPath}: ${textOf(cause)}`;
    throw new MycnetError("config_invalid", message, { cause });
  }
}

/** The dependencies of {@linkcode Listener}. */
interface ListenerDependencies {
  readonly host: Host;
  readonly config: Config;
  readonly baseDir: string;
  readonly answer: Answer;
  /** The port opens when this resolves. Default: at once. */
  readonly starting: Promise<void> | undefined;
}

/** Opens and closes the gateway's port. */
export class Listener implements AsyncDisposable {
  #deps: ListenerDependencies;
  readonly #bind: HostPort;
  readonly #timers = new DisposableStack();
  readonly #stopped = this.#timers.adopt(new AbortController(), (it) => it.abort());
  #tls: KeyPair | undefined;
  #front: ConnectionLimiter | undefined;
  #server: AdminServer | undefined;
  #problem: HealthReport | undefined;
  #lastActiveMs = -Infinity;
  /** Set while responses are held back. */
  #hold: Promise<void> | undefined;
  #isClosing = false;

  /** @throws `config_invalid`, `address_in_use` or `address_invalid`. */
  constructor(deps: ListenerDependencies) {
    this.#deps = deps;
    const { host, config, baseDir, starting } = deps;
    const { host: named, port } = parseHostPort(config.bindAddress);
    this.#bind = { host: named || "0.0.0.0", port };
    this.#tls = config.tls && readKeyPair(baseDir, config.tls);
    if (!config.listen) return;
    // No proxy knows a port that the system chooses, and the application may ask which it is.
    if (starting === undefined || port === 0) this.#open();
    else {
      checkFree(this.#bind);
      void starting.then(() => this.#openLate());
    }
    if (config.tls !== undefined) this.#timers.use(host.every(pollIntervalMs, () => this.#renew()));
  }

  /** Where it listens, as a URL. */
  get address(): string {
    const { port } = this.#front ?? this.#server?.bound ?? this.#bind;
    return `${this.#tls ? "https" : "http"}://${formatHostPort(this.#bind.host, port)}`;
  }

  /** Returns the first problem with the port, the certificate or the server. */
  health(): HealthReport {
    const reports = [this.#problem, this.#front?.acceptBackoff.health(), this.#server?.health()];
    return reports.find((it) => it && it.status !== "healthy") ?? { status: "healthy" };
  }

  /** Switches to the certificate files of a new configuration. @throws `config_invalid`. */
  reconfigure(config: Config): void {
    if (config.tls === undefined || sameRaw(config.tls, this.#deps.config.tls)) return;
    this.#tls = readKeyPair(this.#deps.baseDir, config.tls);
    this.#deps = { ...this.#deps, config };
    this.#renew();
  }

  /** Closes the port. Requests that have arrived are still answered. */
  async close(): Promise<void> {
    const { host } = this.#deps;
    this.#isClosing = true;
    this.#timers.dispose();
    const sinceMs = host.now();
    const { promise, resolve } = Promise.withResolvers<void>();
    if (sinceMs - this.#lastActiveMs < busyMs) {
      this.#hold = promise;
      // Random steps, or the port would close just when a client with a 100 ms timer returns.
      do await host.sleep(pauseMs * (0.25 + host.random() / 2)); while (
        host.now() - Math.max(sinceMs, this.#lastActiveMs) < pauseMs &&
        host.now() - sinceMs < maxHoldMs
      );
      await this.#caughtUp();
    }
    if (this.#front !== undefined) this.#front.close();
    else this.#server?.close();
    // Deno releases the port a moment later.
    if (this.#hold !== undefined) await host.sleep(pauseMs / 4);
    this.#hold = undefined;
    resolve();
  }

  /** Resolves when no request is in flight. */
  async idle(): Promise<void> {
    await this.#server?.idle();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timers.dispose();
    await this.#server?.[Symbol.asyncDispose]();
    await this.#front?.[Symbol.asyncDispose]();
  }

  /** Waits until the event loop has run briskly without a request, so that none waits to be read. */
  async #caughtUp(): Promise<void> {
    const { host } = this.#deps;
    const untilMs = host.now() + maxHoldMs;
    for (let quiet = 0; quiet < quietTurns && host.now() < untilMs;) {
      const sinceMs = host.now();
      await host.sleep(1);
      quiet = this.#lastActiveMs < sinceMs && host.now() - sinceMs < 4 ? quiet + 1 : 0;
    }
  }

  #open(): void {
    const { host, config } = this.#deps;
    const most = connectionLimit(config);
    const bind = most ? backendAddress : this.#bind;
    const options = { name: "the gateway", tls: this.#tls, isPublic: true };
    const server = this.#server = new AdminServer(
      host,
      bind,
      (request, info) => this.#answer(request, info),
      lastAnswersMs,
      options,
    );
    try {
      if (most) {
        this.#front = new ConnectionLimiter(host, this.#bind, most, () => server.bound.port);
      }
    } catch (error) {
      this.#server = undefined;
      void server[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Another process may have taken the port while the application started. */
  #openLate(): void {
    if (this.#timers.disposed) return;
    try {
      this.#open();
      this.#problem = undefined;
    } catch (error) {
      const { host } = this.#deps;
      const reason = textOf(error);
      if (this.#problem?.reason !== reason) host.log.error("The gateway cannot listen", { reason });
      this.#problem = { status: "unhealthy", reason };
      host.sleep(pollIntervalMs, this.#stopped.signal).then(() => this.#openLate(), () => {});
    }
  }

  #renew(): void {
    const { baseDir, config } = this.#deps;
    if (this.#server === undefined) return;
    try {
      this.#server.renew(this.#tls = readKeyPair(baseDir, config.tls!));
      this.#problem = undefined;
    } catch (error) {
      this.#problem = { status: "degraded", reason: textOf(error) };
    }
  }

  async #answer(request: Request, info: Deno.ServeHandlerInfo<Deno.NetAddr>): Promise<Response> {
    const peer = this.#front ? this.#front.trackRequest(info) : info;
    if (peer === undefined) return new Response(null, { status: 421 });
    this.#lastActiveMs = this.#deps.host.now();
    const response = await this.#deps.answer(request, peer);
    if (!this.#isClosing || response.status === switchingProtocols) return response;
    // The headers of an application's redirect cannot be changed.
    const last = new Response(response.body, response);
    last.headers.set("connection", "close");
    await this.#hold;
    return last;
  }
}
