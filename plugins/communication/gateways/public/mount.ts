/**
 * Lets the gateway and the application's routes share a port, whichever of them owns it.
 *
 * The application's middleware may guard a method by its path. So a method has exactly one URL, and
 * each stream of a WebSocket passes through the application as a request for that URL. So does
 * each recheck of an open stream, since the middleware may be what signs a user out.
 */
import {
  errorFields,
  type Host,
  inCleanContext,
  MycnetError,
  type PublicGateway,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { problemOf, problemResponse } from "../../../shared/http/problem.ts";
import { hasRawBody } from "../http/call_input.ts";
import { reopenError } from "../http/reauthentication.ts";
import { pathOf } from "../http/routes.ts";
import type { Forward } from "../socket/forwarding.ts";
import { isHandshake, needsHttp } from "../socket/messages.ts";
import type { Application, Peer } from "./access.ts";
import type { Requests } from "./requests.ts";

type Handler = Parameters<PublicGateway["serve"]>[0];

/** Marks a socket's stream, or a recheck. Unlike its identity, a header survives a copy. */
const streamHeader = "x-mycnet-stream";
/** The gateway's paths. No name needs percent-encoding, which would give it further spellings. */
const ownPath = /^\/(readyz|openapi\.json|services(\/|(\/[A-Za-z][\w.-]*){0,2}))$/;

/** Passes requests to the running gateway. It outlives a restart of the plugin, as the server does. */
export class Mount implements Application {
  #requests: Requests;
  #state: "starting" | "running" | "stopping" = "starting";

  #handler: Handler | undefined;
  /** The senders of the requests that the gateway's own port has passed to the handler. */
  readonly #peers = new WeakMap<Request, Peer>();
  /** The answers to the streams that are passing through the handler, by their random ids. */
  readonly #streams = new Map<string, Parameters<Forward>[2]>();
  readonly #host: Host;
  readonly #log: RateLimitedLogger;

  constructor(host: Host, requests: Requests) {
    this.#host = host;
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
      throw new MycnetError("duplicate_handler", "the gateway already has a handler");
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
    return this.#handle(handler, request, peer);
  }

  /** See `Forward`. A socket on the gateway's own port needs no handler. */
  readonly forward: Forward = async (request, peer, answer) => {
    const handler = this.#handler;
    if (handler === undefined) {
      return peer.isMounted ? new Response(null, { status: 404 }) : await answer(request);
    }
    const id = this.#host.id();
    const mounted = withPath(request, this.#requests.basePath + pathOf(request.url));
    mounted.headers.set(streamHeader, id);
    // A copy may have lost the signal.
    this.#streams.set(id, (passed) => {
      const own = new Request(passed, { signal: request.signal });
      own.headers.delete(streamHeader);
      return answer(own);
    });
    try {
      return await this.#handle(handler, mounted, { remoteAddr: peer.remoteAddr });
    } finally {
      this.#streams.delete(id);
    }
  };

  get hasHandler(): boolean {
    return this.#handler !== undefined;
  }

  async recheck(
    request: Request,
    peer: Peer,
    check: (passed: Request) => Promise<void>,
  ): Promise<void> {
    let checking: Promise<void> | undefined;
    const response = await this.forward(recheckOf(request), peer, async (passed) => {
      checking = check(passed);
      const status = await checking.then(() => 200, () => 401);
      return new Response(null, { status });
    });
    response.body?.cancel().catch(() => {}); // The application may be reading it.
    await checking;
    // The client gets the application's own answer when it reconnects.
    if (checking === undefined || !response.ok) {
      throw reopenError("the application has not let the stream's recheck pass");
    }
  }

  #handle(handler: Handler, request: Request, peer: Peer): Promise<Response> {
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
    const sender = this.#peers.get(request);
    const peer: Peer = {
      remoteAddr: sender?.remoteAddr ?? { hostname: info?.remoteAddr?.hostname ?? "unknown" },
      keepBusy: sender?.keepBusy,
      drop: sender?.drop,
      isMounted: true,
    };
    const path = this.#ownPathOf(request);
    if (path === undefined) return this.#requests.answer(request, peer, this.#notFound(request));
    // Deno upgrades only the request that it has made, and a handshake's path is not read.
    const isKept = isHandshake(request) || this.#requests.basePath === "";
    const own = isKept ? request : withPath(request, path);
    const answer = this.#takeStream(request);
    if (answer !== undefined) return answer(own);
    // The gateway's own port is open only while it can answer.
    const isClosed = sender === undefined && this.#state !== "running";
    const refusal = isClosed
      ? new MycnetError("closed", `the gateway is ${this.#state}`)
      : this.#socketRefusal(request);
    return this.#requests.answer(own, peer, refusal);
  };

  /** Returns a request's path without `basePath`, if it is one of the gateway's. */
  #ownPathOf({ url }: Request): string | undefined {
    const { basePath } = this.#requests;
    const path = pathOf(url);
    if (path === "/readyz") return path;
    if (!path.startsWith(basePath) || url.includes("#")) return undefined;
    const own = path.slice(basePath.length);
    return ownPath.test(own) ? own : undefined;
  }

  #notFound({ url }: Request): MycnetError {
    const { basePath } = this.#requests;
    const remedy = "If the gateway is mounted under another path, set its `basePath`.";
    if (url.includes("/services/")) {
      const line = "The gateway's `fetch` got a request for a path that it does not answer.";
      this.#log.say("warn", line, { path: pathOf(url).slice(0, 200), basePath, remedy });
    }
    return new MycnetError("not_found", `write ${basePath}/services/{name}/{method}`, { remedy });
  }

  /** Returns the answer to a socket's stream, once. */
  #takeStream({ headers }: Request): Parameters<Forward>[2] | undefined {
    const id = this.#streams.size > 0 ? headers.get(streamHeader) : null;
    if (id === null) return undefined;
    const answer = this.#streams.get(id);
    this.#streams.delete(id);
    return answer;
  }

  #socketRefusal(request: Request): MycnetError | undefined {
    if (this.#handler !== undefined || !isHandshake(request)) return undefined;
    const remedy = "Pass the handler to gateway.serve. Until then, streams use server-sent events.";
    return needsHttp("a WebSocket's streams would bypass the application's handler", remedy);
  }
}

function withPath(request: Request, path: string): Request {
  const url = new URL(request.url);
  url.pathname = path;
  const { method, headers, body, signal } = request;
  return new Request(url, { method, headers, body, signal });
}

/**
 * Copies a request whose body has been read. The new body is no JSON, so that no method runs if
 * middleware drops the header that marks the copy. In place of a file, it cannot be read at all.
 */
function recheckOf(request: Request): Request {
  const { url, method, headers } = request;
  if (method === "GET" || method === "HEAD") return new Request(url, { method, headers });
  if (hasRawBody(request) && request.body !== null) {
    const body = new ReadableStream({
      start: (it) => it.error(new Error("a recheck has no file")),
    });
    return new Request(url, { method, headers, body });
  }
  const body = "recheck";
  const copy = new Request(url, { method, headers, body });
  copy.headers.delete("transfer-encoding");
  copy.headers.set("content-length", `${body.length}`);
  return copy;
}
