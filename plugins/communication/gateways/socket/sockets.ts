/**
 * The public gateway's WebSockets.
 *
 * A socket has no identity: each of its streams is authenticated, limited and checked again as a
 * request over HTTP is. But Deno reads a message whole before its size can be checked, so a stranger
 * must not get a socket. The handshake therefore has the head of the first stream's request. That
 * stream is not authenticated a second time, because its credentials may be single-use.
 */
import { isDeepStrictEqual } from "node:util";
import {
  codeOf,
  FairShareQuota,
  type Host,
  MycnetError,
  partsOf,
  raceTimeout,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";
import { invalidFields } from "../../../shared/http/body.ts";
import type { Caller, HttpCalls } from "../http/calls.ts";
import type { ResponseStream } from "../http/response_stream.ts";
import { StreamQuota } from "../http/stream_quota.ts";
import type { Access, Peer } from "../public/access.ts";
import type { Config } from "../public/config.ts";
import { Connection, type Opening } from "./connection.ts";
import { type Answered, type Forward, openThrough } from "./forwarding.ts";
import { Handshake } from "./handshake.ts";
import { firstHead, type Head, subprotocol } from "./messages.ts";

/** How long the sockets may take to close once their streams have ended, in ms. */
const closingMs = 1000;
/** The total length of the requests that have no answer yet, in characters. */
const maxUnansweredLength = 64 * 1024 * 1024;
/** The first stream is authenticated again if it opens later than this after the handshake, in ms. */
const maxFirstDelayMs = 5000;
/** The refusals that happen although everything is set up correctly. */
const routineCodes: readonly unknown[] = ["unauthenticated", "rate_limited", "closed"];

/** The dependencies of {@linkcode Sockets}. */
interface SocketsDependencies {
  readonly host: Host;
  readonly calls: HttpCalls;
  readonly forward: Forward;
  access(): Access;
  config(): Config;
  /** Returns the response for a request that was not admitted. */
  refusal(error: unknown, requestId: string): Response;
  /** Counts a response. */
  count(status: number): void;
}

/** The request that a handshake has authenticated. */
interface FirstRequest {
  readonly request: Request;
  readonly caller: Caller;
  readonly atMs: number;
}

/** The origin of one socket's requests. */
interface SocketClient {
  readonly handshake: Handshake;
  readonly peer: Peer;
  /** Set until the first stream is opened. */
  first: FirstRequest | undefined;
}

/** Accepts WebSockets, and closes them when the gateway stops. */
export class Sockets {
  readonly #deps: SocketsDependencies;
  /** Each with a promise that resolves when its socket has closed. */
  readonly #connections = new Map<Connection, Promise<void>>();
  /** The sockets that have not closed, by the client of their first stream. */
  readonly #quota: StreamQuota;
  /** The length of the requests that have no answer yet, by the same client. */
  readonly #unanswered = new FairShareQuota(maxUnansweredLength);
  readonly #log: RateLimitedLogger;
  #isDraining = false;

  constructor(deps: SocketsDependencies) {
    this.#deps = deps;
    this.#log = new RateLimitedLogger(deps.host);
    this.#quota = new StreamQuota(deps.config);
  }

  /** The number of open sockets. */
  get size(): number {
    return this.#quota.total;
  }

  /** Answers a handshake whose origin has been checked. @throws as `Access.callerOf`. */
  async accept(
    request: Request,
    { remoteAddr, keepBusy, drop, isMounted }: Peer,
  ): Promise<Response> {
    const { host, access, config } = this.#deps;
    const peer = { remoteAddr, isMounted };
    const head = firstHead(request);
    const handshake = new Handshake(request);
    const named = handshake.request(head, config());
    const caller = await access().callerOf(named, peer);
    if (!this.#quota.fits(caller.name)) {
      throw new MycnetError("overloaded", `${this.#quota.total} WebSockets are already open`);
    }
    const { socket, response } = upgrade(request);
    this.#quota.hold(caller.name);
    keepBusy?.();
    const first = { request: named, caller, atMs: host.now() };
    const client: SocketClient = { handshake, peer, first };
    const closed = Promise.withResolvers<void>();
    const connection = new Connection(socket, {
      host,
      limits: config,
      open: (head, body, signal) => this.#open(client, head, body, signal),
      reserve: (length) => this.#unanswered.take(caller.name, length),
      release: (length) => this.#unanswered.give(caller.name, length),
      drop: () => drop?.(),
      closed: () => {
        this.#connections.delete(connection);
        this.#quota.give(caller.name);
        closed.resolve();
      },
    });
    this.#connections.set(connection, closed.promise);
    // A refused handshake would make the client fall back to HTTP, and not try another gateway.
    if (this.#isDraining) void connection.drain();
    return response;
  }

  /** Logs why a client got no socket. A browser does not show that to its page. */
  logRefusal(error: unknown): void {
    const code = codeOf(error);
    const isRoutine = routineCodes.includes(code) || this.#deps.config().webSocket === false;
    const { remedy } = partsOf(error, "remedy");
    const fields = { code, reason: textOf(error), ...(typeof remedy === "string" && { remedy }) };
    this.#log.say(isRoutine ? "info" : "warn", "Refused a WebSocket", fields, code);
  }

  /** Refuses further streams, drains the open ones, and waits for clients to read the last of them. */
  async drain(): Promise<void> {
    const { host, calls } = this.#deps;
    this.#isDraining = true;
    if (this.#connections.size === 0) return;
    const closed = Promise.all(this.#connections.values());
    const drained = Promise.all(this.#connections.keys().map((it) => it.drain()));
    await calls.drainSockets(drained.then(() => {}));
    await raceTimeout<unknown>(host, closingMs, closed, () => {});
  }

  /** Closes the sockets that are left. */
  close(): void {
    for (const connection of this.#connections.keys()) connection.close();
  }

  async #open(
    client: SocketClient,
    head: Head,
    body: string | null | undefined,
    signal: AbortSignal,
  ): Promise<Opening> {
    const { host, forward, config, count } = this.#deps;
    const requestId = host.id();
    const { first, handshake, peer } = client;
    client.first = undefined;
    let answered: Answered;
    try {
      const request = handshake.request(head, config(), body, signal);
      answered = await openThrough(
        (answer) => forward(request, peer, answer),
        (passed) => this.#answer(passed, peer, first, requestId),
        requestId,
      );
    } catch (error) {
      answered = await this.#refused(error, requestId);
    }
    count(answered.status);
    return answered;
  }

  async #answer(
    request: Request,
    peer: Peer,
    first: FirstRequest | undefined,
    requestId: string,
  ): Promise<Answered> {
    const { calls, access } = this.#deps;
    try {
      access().originOf(request); // The configuration may have changed since the handshake.
      const caller = first !== undefined && isSameRequest(first.request, request)
        ? await this.#firstCaller(first)
        : await access().callerOf(request, peer);
      let stream: ResponseStream | undefined;
      const takeStream = (it: ResponseStream) => void (stream = it);
      const overSocket = { ...caller, hasJustArrived: false, takeStream };
      const response = await calls.answer(request, overSocket, requestId);
      if (stream !== undefined) return { requestId, stream, status: response.status };
      return await asRefusal(response, requestId);
    } catch (error) {
      return await this.#refused(error, requestId);
    }
  }

  async #firstCaller({ caller, atMs }: FirstRequest): Promise<Caller> {
    if (this.#deps.host.now() - atMs > maxFirstDelayMs) await caller.reauthenticate?.();
    return await caller.renewed();
  }

  #refused(error: unknown, requestId: string): Promise<Answered> {
    if (codeOf(error) === "not_acceptable") this.logRefusal(error);
    return asRefusal(this.#deps.refusal(error, requestId), requestId);
  }
}

async function asRefusal(response: Response, requestId: string): Promise<Answered> {
  return { requestId, status: response.status, refusal: (await response.text()).trimEnd() };
}

/** True if an authenticator cannot tell two requests apart, except by the length of their bodies. */
function isSameRequest(a: Request, b: Request): boolean {
  const headersOf = (it: Request) => [...it.headers].filter(([name]) => name !== "content-length");
  return a.url === b.url && isDeepStrictEqual(headersOf(a), headersOf(b));
}

/** @throws `invalid_argument`. */
function upgrade(request: Request): Deno.WebSocketUpgrade {
  try {
    // A connection sends its own pings, which a page can see.
    return Deno.upgradeWebSocket(request, { protocol: subprotocol, idleTimeout: 0 });
  } catch (error) {
    const message = `is not a valid WebSocket handshake: ${textOf(error)}`;
    throw invalidFields([{ field: "Upgrade", message }]);
  }
}
