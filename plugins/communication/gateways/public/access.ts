/**
 * Access control for the public gateway.
 *
 * A request must pass four checks:
 * - Its Host is allowed, against DNS rebinding. With TLS the certificate ensures this.
 * - Its Origin, if any, is listed. A browser sends a bodiless POST without a preflight, so
 *   withholding the response would be too late. Without an Origin, cookies count only if no foreign
 *   page caused the request (cross_origin.ts).
 * - The client is authenticated by a token, a JWT or one of the application's functions, in that
 *   order. A client without credentials is anonymous and named by its address.
 * - The client is within its rate limit.
 *
 * A streaming client is checked again every second, which is cheap for a token. A JWT is verified
 * again only if the issuer's configuration has changed. A function may read a database, so it runs
 * again only once in each `recheckInterval`, and never for credentials that it calls single-use.
 * For a mounted gateway, the application's middleware runs with it, or else for a renewal
 * (../http/leases.ts). The expiry of credentials ends a stream, but not an upload or a download.
 *
 * Handlers trust metadata, so a client may set only the listed keys, and the gateway sets the
 * client's identity. Clients cannot choose the node, priority or attempts.
 */
import { RateLimiter } from "@mycnet/protocols/balancing";
import { AsyncLocalStorage } from "node:async_hooks";
import { isIP } from "node:net";
import { isDeepStrictEqual } from "node:util";
import { covers } from "../../../shared/calls/closed_names.ts";
import { hasSameClaims } from "../../../shared/calls/gateway_client.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import { hostCheck } from "../../../shared/http/server.ts";
import {
  type Authenticate,
  CallError,
  clientMetadata,
  codeOf,
  type GatewayClient,
  type Host,
  MycnetError,
  networkOf,
  parseHostPort,
} from "../../../../core/mod.ts";
import { callOptions, type MutableOptions, type OptionHeaders } from "../http/call_options.ts";
import type { Caller } from "../http/calls.ts";
import type { OpenCall } from "../http/in_flight.ts";
import { reopenError } from "../http/reauthentication.ts";
import { type Authentication, Authenticators } from "./authenticators.ts";
import type { Config } from "./config.ts";
import { Tokens, unauthenticated } from "./credentials.ts";
import { isFromForeignPage, isLink, missingOrigin } from "./cross_origin.ts";

const reservedOptions = ["node", "priority", "attempts"] as const;

function refuse(field: string): MycnetError {
  return invalidFields([{ field, message: "cannot be set by clients" }]);
}

type Resend = (check: (passed: Request) => Promise<void>, open?: OpenCall) => Promise<void>;

/** The connection on which a request arrived. */
export interface Peer {
  readonly remoteAddr: { readonly hostname: string };
  /** Tells the connection limiter that the connection is not idle for as long as it is open. */
  readonly keepBusy?: () => void;
  /** Makes the connection limiter close the connection. */
  readonly drop?: () => void;
  /** True if the application has passed the request on. */
  readonly isMounted?: boolean;
}

/** The application in which the gateway is mounted. */
export interface Application {
  /** True if it has passed its handler to `gateway.serve`. */
  readonly hasHandler: boolean;
  /**
   * Sends an open stream's request through the handler again, and runs `check` in place of the call.
   * @throws `closed` unless the handler lets it pass; the error of `check`.
   */
  recheck(request: Request, peer: Peer, check: (passed: Request) => Promise<void>): Promise<void>;
}

/** Authenticates, authorizes and rate-limits requests to the public gateway. */
export class Access {
  readonly tokens: Tokens;
  /** The instance that replaced this one when the configuration changed. */
  successor: Access | undefined;
  readonly #host: Host;
  readonly #config: Config;
  readonly #authenticators: Authenticators;
  readonly #checkHost: (request: Request) => void;
  readonly #rate: RateLimiter;
  readonly #application: () => Application;

  /** @param own the application's authentication functions, which can change at any time. */
  constructor(
    host: Host,
    baseDir: string,
    config: Config,
    own: ReadonlySet<Authenticate>,
    application: () => Application,
  ) {
    this.#application = application;
    this.tokens = new Tokens(host, baseDir, config.tokens);
    this.#host = host;
    this.#config = config;
    this.#authenticators = new Authenticators(host, config, own);
    this.#checkHost = hostCheck(parseHostPort(config.bindAddress).host, config.allowedHosts);
    this.#rate = new RateLimiter(config.rate);
  }

  /** The configuration by which it decides. */
  get config(): Config {
    return this.#config;
  }

  /** True if the listed origins may send cookies. */
  get allowsCredentials(): boolean {
    return this.#config.credentials;
  }

  /**
   * Checks and returns the request's Origin, if any. @throws `host_refused`, `permission_denied`.
   */
  originOf(request: Request): string | undefined {
    if (this.#config.tls === undefined) this.#checkHost(request);
    const origin = request.headers.get("origin") ?? undefined;
    if (origin === undefined && !isLink(request) && this.#mayBeForged(request)) {
      throw missingOrigin();
    }
    if (origin === undefined || this.#config.origins.includes(origin)) return origin;
    throw new MycnetError("permission_denied", `origin ${origin} is not allowed`, {
      remedy: "Add the origin to the gateway's `origins` option.",
    });
  }

  /**
   * True for a request without an Origin whose credentials a foreign page may be using. A function
   * may read cookies even without `credentials`, for pages of the gateway's origin.
   */
  #mayBeForged(request: Request): boolean {
    const { credentials, origins } = this.#config;
    const isAtRisk = credentials ||
      (this.#authenticators.functions.size > 0 && request.headers.has("cookie"));
    return isAtRisk && isFromForeignPage(request, origins);
  }

  /** Authenticates a request. @throws `unauthenticated`, `rate_limited`, `overloaded`. */
  callerOf(request: Request, peer: Peer): Caller | Promise<Caller> {
    const nowMs = this.#host.now();
    if (isLink(request) && !request.headers.has("origin") && this.#mayBeForged(request)) {
      return this.#foreignCaller(request, peer, nowMs);
    }
    const client = this.tokens.cachedClientOf(request, nowMs);
    if (client === undefined) return this.#authenticate(request, peer, nowMs);
    this.#limitRate(client, nowMs);
    return this.#caller({ client, by: "token" }, request, peer, true);
  }

  /** A foreign page's image or link may name an anonymous method. No authenticator sees it. */
  #foreignCaller(request: Request, peer: Peer, nowMs: number): Caller {
    if (this.#config.anonymous.length === 0) throw missingOrigin();
    const known = this.#anonymous(this.#addressOf(request, peer));
    this.#limitRate(known.client, nowMs);
    return { ...this.#caller(known, request, peer), refusal: missingOrigin };
  }

  async #authenticate(request: Request, peer: Peer, nowMs: number): Promise<Caller> {
    const client = await this.tokens.clientOf(request, nowMs);
    const known: Authentication = client !== undefined
      ? { client, by: "token" }
      : await this.#recognize(request, peer);
    this.#checkExpiry(known.client);
    this.#limitRate(known.client, nowMs);
    return this.#caller(known, request, peer);
  }

  #limitRate({ name }: GatewayClient, nowMs: number): void {
    const retryAfterMs = Math.ceil(this.#rate.take(name, nowMs));
    if (retryAfterMs > 0) {
      const message =
        `rate limit exceeded: each client may make ${this.#rate.rate.perSecond} requests per ` +
        "second";
      throw new CallError("rate_limited", message, { details: { retryAfterMs } });
    }
  }

  #caller(known: Authentication, request: Request, peer: Peer, hasJustArrived = false): Caller {
    const { client, client: { name, services } } = known;
    const isPublic: Caller["sees"] = (service, method) =>
      covers(this.#config.services, service, method);
    return {
      name,
      client,
      needsLease: peer.isMounted && client.recheck !== false && !this.#application().hasHandler,
      settings: this.#config,
      streamsByGet: true,
      hasJustArrived,
      sees: (service, method) =>
        isPublic(service, method) && (services === undefined || covers(services, service, method)),
      publishes: (subject) => covers(this.#config.services, subject),
      refusal(service, method) {
        if (known.by === "nobody") return unauthenticated("no token was presented");
        if (!isPublic(service, method)) return undefined;
        return new MycnetError(
          "permission_denied",
          `${name} is not allowed to make this call to ${service}`,
          {
            remedy: "Use credentials that grant access to it.",
          },
        );
      },
      options: (headers) => this.#options(headers, client),
      renewed: (open) => this.#renewed(known, request, peer, this.#config, open),
      reauthenticate: this.#reauthentication(known, request, peer),
    };
  }

  /** @param was the configuration under which the client was authenticated. */
  async #renewed(
    known: Authentication,
    request: Request,
    peer: Peer,
    was: Config,
    open: OpenCall | undefined,
  ): Promise<Caller> {
    if (this.successor !== undefined) {
      return await this.successor.#renewed(known, request, peer, was, open);
    }
    const { by, client: { name } } = known;
    this.#checkExpiry(known.client, open);
    let client: GatewayClient | undefined = known.client;
    if (by === "token") client = await this.tokens.clientOf(request, this.#host.now());
    else if (by === "nobody") client = { name, services: this.#config.anonymous };
    else if (by !== "jwt") client = this.#authenticators.functions.has(by) ? client : undefined;
    else if (!isDeepStrictEqual(was.jwt, this.#config.jwt)) {
      client = await this.#authenticators.jwt?.(request);
    }
    if (client?.name !== name) throw unauthenticated("the credentials were revoked");
    return this.#caller({ client, by }, request, peer);
  }

  #hasExpired({ expiresAt = Infinity }: GatewayClient, at = this.#host.wallTime()): boolean {
    return expiresAt <= at;
  }

  #checkExpiry(client: GatewayClient, open?: OpenCall): void {
    if (open?.isTransfer || !this.#hasExpired(client)) return;
    throw unauthenticated("the credentials have expired");
  }

  /** Returns the check that repeats what the application's code has decided about a request. */
  #reauthentication(known: Authentication, request: Request, peer: Peer): Caller["reauthenticate"] {
    const { by, client: was } = known;
    if (was.recheck === false || (typeof by !== "function" && !peer.isMounted)) return undefined;
    const resend = this.#resender(request, peer);
    // Code that verifies a token refuses it once it has expired, which is no sign-out. Code that
    // has accepted expired credentials can only refuse them for another reason.
    let latest = was;
    let acceptsExpired = false;
    const check = async (passed: Request): Promise<void> => {
      const askedAt = this.#host.wallTime();
      const client = typeof by === "function" ? await by(passed) : was;
      if (client?.name !== was.name) throw unauthenticated("the credentials were revoked");
      latest = client;
      acceptsExpired = this.#hasExpired(client, askedAt);
    };
    return async (open) => {
      try {
        await this.#authenticators.recheck(was.name, () => resend(check, open));
      } catch (error) {
        const isForExpiry = this.#hasExpired(latest) && !acceptsExpired &&
          codeOf(error) !== "permission_denied";
        if (isForExpiry && open?.isTransfer) return;
        throw error;
      }
      this.#checkExpiry(latest, open);
      if (hasSameClaims(latest, was) && isDeepStrictEqual(latest.services, was.services)) return;
      // Its server has the claims with which the stream was opened.
      throw reopenError(`the permissions of ${was.name} have changed`);
    };
  }

  /** Returns the function that takes a request to a check again, through any middleware. */
  #resender(request: Request, peer: Peer): Resend {
    if (!peer.isMounted) return (check) => check(request);
    const application = this.#application();
    if (application.hasHandler) return (check) => application.recheck(request, peer, check);
    // The authenticator may read what middleware has left in the async context.
    const inRequestContext = AsyncLocalStorage.snapshot();
    return (check, open) => {
      if (!open?.isEndless) return inRequestContext(check, request);
      const remedy = "Open the stream again. To keep it open, pass the handler to gateway.serve.";
      return Promise.reject(reopenError("the stream must pass the application again", remedy));
    };
  }

  /** Returns the client that an authenticator recognizes, or else an anonymous one. */
  async #recognize(request: Request, peer: Peer): Promise<Authentication> {
    const address = this.#addressOf(request, peer);
    const known = await this.#authenticators.recognize(request, address);
    if (known !== undefined) return known;
    if (request.headers.has("authorization")) throw unauthenticated("unknown token");
    if (this.#config.anonymous.length === 0) throw unauthenticated("no token was presented");
    return this.#anonymous(address);
  }

  #anonymous(address: string): Authentication {
    const client = { name: `anonymous:${address}`, services: this.#config.anonymous };
    return { client, by: "nobody" };
  }

  /**
   * Returns the client's network. X-Forwarded-For is read from the right, because the client can
   * forge entries further left.
   */
  #addressOf({ headers }: Request, peer: Peer): string {
    const { proxies } = this.#config;
    const told = proxies > 0 && headers.get("x-forwarded-for")?.split(",").at(-proxies)?.trim();
    // Some proxies add the port: `192.0.2.1:50000`, `[2001:db8::7]:50000`.
    const address = told && told.replace(/^(?:\[(.*)\]|([\d.]+))(?::\d+)?$/, "$1$2");
    return networkOf(address && isIP(address) !== 0 ? address : peer.remoteAddr.hostname);
  }

  #options(headers: OptionHeaders | undefined, client: GatewayClient): MutableOptions {
    const options = callOptions(headers);
    for (const key of headers === undefined ? [] : reservedOptions) {
      if (options[key] !== undefined) throw refuse(`mycnet-${key}`);
    }
    const metadata = clientMetadata(client);
    for (const key in options.metadata) {
      if (!this.#config.metadata.includes(key)) throw refuse(`metadata.${key}`);
      metadata[key] = options.metadata[key];
    }
    const { affinity, idempotencyKey, version } = options;
    const timeout = options.timeout && Math.min(options.timeout, this.#config.maxTimeout);
    return { affinity, idempotencyKey, timeout, metadata, version };
  }
}
