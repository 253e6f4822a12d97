/**
 * The public gateway's port.
 *
 * A proxy retries a POST elsewhere only if the connection was refused. So the port is open only
 * while the gateway can answer: from the end of the application's start until the gateway stops.
 *
 * The certificate's files are checked every two seconds and reloaded when they match. Until then the
 * old ones are used, and health says why.
 */
import { resolve } from "node:path";
import { QuietClose } from "../../../shared/http/quiet_close.ts";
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
  readonly #quietClose: QuietClose;

  /** @throws `config_invalid`, `address_in_use` or `address_invalid`. */
  constructor(deps: ListenerDependencies) {
    this.#deps = deps;
    const { host, config, baseDir, starting } = deps;
    this.#quietClose = new QuietClose(host);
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
  close(): Promise<void> {
    this.#timers.dispose();
    return this.#quietClose.close(() => (this.#front ?? this.#server)?.close());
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

  #answer(request: Request, info: Deno.ServeHandlerInfo<Deno.NetAddr>): Promise<Response> {
    const peer = this.#front ? this.#front.trackRequest(info) : info;
    if (peer === undefined) return Promise.resolve(new Response(null, { status: 421 }));
    return this.#quietClose.answer(() => this.#deps.answer(request, peer));
  }
}
