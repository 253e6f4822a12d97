/** Answers the public gateway's requests, and counts the responses by status. */
import {
  codeOf,
  errorFields,
  type Host,
  type NodeControl,
  RateLimitedLogger,
  requestIdHeader,
  type ServiceDescription,
} from "../../../../core/mod.ts";
import { requestError } from "../../../shared/http/body.ts";
import { isInternal, json, problemOf, problemResponse } from "../../../shared/http/problem.ts";
import { isServing } from "../../../shared/node/readiness.ts";
import type { HttpCalls } from "../http/calls.ts";
import { pathOf } from "../http/routes.ts";
import type { Forward } from "../socket/forwarding.ts";
import { cookieDigest } from "../socket/handshake.ts";
import { isHandshake } from "../socket/messages.ts";
import { Sockets } from "../socket/sockets.ts";
import type { Access, Peer } from "./access.ts";
import { preflight, withCorsHeaders } from "./cross_origin.ts";
import { covers } from "../../../shared/calls/closed_names.ts";
import { OpenApiDocument } from "../../../shared/http/openapi_document.ts";
import { addService } from "../../../shared/http/openapi_services.ts";
import { httpMethodsOf } from "../http/transport_check.ts";
import type { Config } from "./config.ts";

/** The dependencies of {@linkcode Requests}. */
interface RequestsDependencies {
  readonly host: Host;
  readonly control: NodeControl;
  readonly calls: HttpCalls;
  readonly forward: Forward;
  access(): Access;
}

/** The request handler of one gateway. */
export class Requests {
  /** The number of responses, by status. A stream over a WebSocket counts as one. */
  readonly counts: Map<number, number> = new Map();
  readonly sockets: Sockets;
  readonly #deps: RequestsDependencies;
  readonly #log: RateLimitedLogger;

  constructor(deps: RequestsDependencies) {
    this.#deps = deps;
    this.#log = new RateLimitedLogger(deps.host);
    this.sockets = new Sockets({
      ...deps,
      config: () => deps.access().config,
      refusal: (error, requestId) => this.#refusal(error, requestId),
      count: (status) => this.#count(status),
    });
  }

  /** The path under which the application mounts the gateway. Empty for the root. */
  get basePath(): string {
    const { basePath } = this.#deps.access().config;
    return basePath === "/" ? "" : basePath;
  }

  /**
   * Answers a request. Never rejects.
   * @param closed the error to answer with, if the gateway does not take the request.
   */
  readonly answer = async (request: Request, peer: Peer, refusal?: Error): Promise<Response> => {
    const { host, control, calls, access } = this.#deps;
    if (request.method !== "POST" && pathOf(request.url) === "/readyz") {
      const serving = refusal === undefined && isServing(control);
      return new Response(null, { status: serving ? 200 : 503 });
    }
    const requestId = host.id();
    let origin: string | undefined;
    let response: Response;
    const wantsSocket = isHandshake(request);
    try {
      origin = access().originOf(request);
      if (refusal !== undefined && request.method !== "OPTIONS") throw refusal;
      if (wantsSocket) return await this.sockets.accept(request, peer);
      if (request.method === "OPTIONS") response = preflight(request);
      else if (request.method === "GET" && request.url.endsWith("/services/?cookies")) {
        response = cookieDigest(request);
      } else {
        const caller = access().callerOf(request, peer);
        const known = caller instanceof Promise ? await caller : caller;
        response = request.method === "GET" && pathOf(request.url) === "/openapi.json"
          ? json(publicOpenApi(access().config, calls.servicesOf(known)))
          : await calls.answer(request, known, requestId);
      }
    } catch (error) {
      if (wantsSocket) this.sockets.logRefusal(error);
      response = this.#refusal(requestError(error, request), requestId);
    }
    response.headers.set(requestIdHeader, requestId);
    const { status } = response;
    this.#count(status);
    if (status === 401) response.headers.set("www-authenticate", 'Bearer realm="mycnet"');
    return origin === undefined
      ? response
      : withCorsHeaders(origin, response, access().allowsCredentials);
  };

  #refusal(error: unknown, requestId: string): Response {
    // The node's configuration is no business of a client that is not yet authenticated.
    const isHidden = isInternal(error) || codeOf(error) === "plugin_missing";
    const problem = problemOf(isHidden ? undefined : error);
    if (problem.status === 500) {
      this.#log.say("error", "Authentication failed", { requestId, ...errorFields(error) });
    }
    return problemResponse({ ...problem, mayHaveRun: false });
  }

  #count(status: number): void {
    this.counts.set(status, (this.counts.get(status) ?? 0) + 1);
  }
}

/** Returns the OpenAPI document for one client, of the methods that it may call. */
function publicOpenApi(config: Config, services: readonly ServiceDescription[]): object {
  const schemes = securitySchemesOf(config);
  const credentials = Object.keys(schemes).map((name) => ({ [name]: [] }));
  const document = new OpenApiDocument();
  for (const service of services) {
    addService(document, service, {
      httpMethodsOf: (method) => httpMethodsOf(method, service.session === true),
      securityOf: (method) =>
        covers(config.anonymous, service.name, method) ? [{}, ...credentials] : credentials,
    });
  }
  return document.complete({ title: "mycnet gateway", version: "1" }, schemes);
}

/** The gateway cannot know which header or cookie an application's own authenticator reads. */
function securitySchemesOf({ tokens, jwt }: Config): Record<string, object> {
  const bearer = { type: "http", scheme: "bearer" };
  return {
    ...(Object.keys(tokens).length > 0 && { token: bearer }),
    ...(jwt &&
      { jwt: { ...bearer, bearerFormat: "JWT", description: `Issued by ${jwt.issuer}.` } }),
  };
}
