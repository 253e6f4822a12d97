/** The public gateway, which exposes services to external clients and authenticates them. */
import { type Capability, capability } from "../kernel/plugin.ts";

/** The authenticated client of a gateway request. */
export interface GatewayClient {
  /**
   * The client name, seen by handlers as `client.name`. It scopes rate limits, concurrency
   * limits and idempotency keys. Built-in names start with `token:`, `jwt:` or `anonymous:`.
   */
  readonly name: string;
  /** The public services that it may call, each `"service"` or `"service/method"`. Default: all. */
  readonly services?: readonly string[] | undefined;
  /**
   * Further attributes of the client, such as its tenant, as JSON values. `authorize` and handlers
   * get them with the client, and middleware sees each as the text `metadata["client.<name>"]`.
   */
  readonly claims?: Readonly<Record<string, unknown>> | undefined;
  /**
   * When its credentials expire, in ms since the epoch. Its requests are then refused and its streams
   * closed, but an upload or download that has begun goes on. Default: never.
   */
  readonly expiresAt?: number | undefined;
  /** False keeps the function from running again for an open stream, as a single-use ticket needs. */
  readonly recheck?: boolean | undefined;
}

/**
 * Authenticates a request within 5 s, without reading its body. Return undefined to defer to the
 * next function. Throw to reject the request with the error's `code`, or else `internal`. It runs
 * again in each `recheckInterval` of a stream.
 */
export type Authenticate = (
  request: Request,
) => GatewayClient | undefined | Promise<GatewayClient | undefined>;

/** A gateway's client, as its authenticator has described it. */
export interface AuthenticatedClient {
  /** Such as `jwt:<sub>`, `token:<name>` or `anonymous:<address>`. */
  readonly name: string;
  /**
   * The listed claims of its JWT, or those that a custom authenticator has returned. Reading one
   * that is no string throws a `TypeError`.
   */
  readonly claims: Readonly<Record<string, string | undefined>>;
  /** The same claims, as the JSON values that they are. */
  readonly typedClaims: Readonly<Record<string, unknown>>;
}

/** A request for any method. Its input has passed the method's schema. */
export interface UntypedGatewayRequest {
  /** Who has sent it. */
  readonly client: AuthenticatedClient;
  /** The session's key, the run's id or the job's key. */
  readonly key: string | undefined;
  /** The name of the method. */
  readonly method: string;
  /** The input of the method. */
  readonly input: unknown;
}

/** An `authorize` function without the types of its definition. */
export type UntypedAuthorize = (request: UntypedGatewayRequest) => boolean | Promise<boolean>;

/** A running public HTTP gateway. */
export interface PublicGateway {
  /** The gateway's URL: `https://host:port`, or `http://` without TLS. */
  readonly address: string;
  /** True while it neither listens nor publishes anything, as in a new project. */
  readonly isUnused?: boolean;
  /** Adds an authenticator for requests without a configured token or a JWT of the issuer, until disposed. */
  use(authenticate: Authenticate): Disposable;
  /**
   * Answers a request that the application's own server has received, WebSockets included.
   *
   * @param request The request as `Deno.serve` has made it. Its path starts with `basePath`.
   * @param info The second argument of the server's handler, which is `c.env` in Hono. Without it,
   * all clients appear to have one address.
   */
  readonly fetch: (
    request: Request,
    info?: { readonly remoteAddr?: { readonly transport?: string; readonly hostname?: string } },
  ) => Promise<Response>;
  /**
   * Has the application answer the requests on the gateway's own port, except `/readyz`, and the
   * streams of its WebSockets, until disposed. It passes those for services on to
   * {@linkcode PublicGateway.fetch}. With `listen: false`, it gets only the streams.
   * @throws `duplicate_handler`.
   */
  serve(
    handler: (
      request: Request,
      info: { readonly remoteAddr: { readonly hostname: string } },
    ) => Response | Promise<Response>,
  ): Disposable;
}

/** The capability token of {@linkcode PublicGateway}. */
export const publicGateway: Capability<PublicGateway> = capability("public_gateway");
