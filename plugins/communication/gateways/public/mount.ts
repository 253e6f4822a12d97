/** Lets the gateway and the application's routes share a port, whichever of them owns it. */
import {
  errorFields,
  type Host,
  inCleanContext,
  MycnetError,
  type PublicGateway,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { problemOf, problemResponse } from "../../../shared/http/problem.ts";
import { pathOf } from "../http/routes.ts";
import { isHandshake } from "../socket/messages.ts";
import type { Peer } from "./access.ts";
import type { Requests } from "./requests.ts";

type Handler = Parameters<PublicGateway["serve"]>[0];

/** Passes requests to the running gateway. It outlives a restart of the plugin, as the server does. */
export class Mount {
  #requests: Requests;
  #state: "starting" | "running" | "stopping" = "starting";

  #handler: Handler | undefined;
  /** The senders of the requests that the gateway's own port has passed to the handler. */
  readonly #peers = new WeakMap<Request, Peer>();
  readonly #log: RateLimitedLogger;

  constructor(host: Host, requests: Requests) {
    this.#log = new RateLimitedLogger(host);
    this.#requests = requests;
  }

  /** Switches to a gateway, which takes requests once the application has started. */
  open(requests: Requests, starting: Promise<void> | undefined): void {
    this.#requests = requests;
    this.#state = starting === undefined ? "running" : "starting";
    void starting?.then(() => {
      if (this.#state === "starting") this.#state = "running";
    });
  }

  /** Refuses further requests to a gateway, which cannot close the application's port. */
  close(requests: Requests): void {
    if (this.#requests === requests) this.#state = "stopping";
  }

  /** See `PublicGateway.serve`. */
  serve(handler: Handler): Disposable {
    if (this.#handler !== undefined) {
      throw new MycnetError("duplicate_handler", "the gateway's port already has a handler");
    }
    this.#handler = handler;
    const registration = new DisposableStack();
    registration.defer(() => this.#handler = undefined);
    return registration;
  }

  /** Answers a request on the gateway's own port. Never rejects. */
  answer(requests: Requests, request: Request, peer: Peer): Promise<Response> {
    const handler = this.#handler;
    if (handler === undefined || pathOf(request.url) === "/readyz") {
      return requests.answer(request, peer);
    }
    this.#peers.set(request, peer);
    return inCleanContext(() => Promise.try(handler, request, peer)).catch((error) => {
      this.#log.say("error", "The handler of the gateway's port failed", errorFields(error));
      return problemResponse(problemOf(undefined));
    });
  }

  readonly fetch: PublicGateway["fetch"] = (request, info) => {
    if (request.bodyUsed) {
      const remedy = "Pass the request on before any middleware reads it, or read a clone.";
      const error = new MycnetError(
        "invalid_argument",
        "gateway.fetch: the request's body was read already",
        { remedy },
      );
      return Promise.reject(error);
    }
    // That port is open only while the gateway can answer.
    const peer = this.#peers.get(request);
    if (peer !== undefined) return this.#requests.answer(withoutPrefix(request), peer);
    const hostname = info?.remoteAddr?.hostname ?? "unknown";
    const closed = this.#state === "running"
      ? undefined
      : new MycnetError("closed", `the gateway is ${this.#state}`);
    return this.#requests.answer(withoutPrefix(request), { remoteAddr: { hostname } }, closed);
  };
}

/** Removes the path under which the gateway is mounted, such as `/api`. */
function withoutPrefix(request: Request): Request {
  const start = pathOf(request.url).search(/\/services(\/|$)|\/readyz$/);
  // Deno upgrades only the request that it has made, and a handshake's path is not read.
  if (start <= 0 || isHandshake(request)) return request;
  const url = new URL(request.url);
  url.pathname = pathOf(request.url).slice(start);
  const { method, headers, body, signal } = request;
  return new Request(url, { method, headers, body, signal });
}
