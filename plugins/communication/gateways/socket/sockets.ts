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
import { Handshake } from "./handshake.ts";
import { firstHead, type Head, subprotocol } from "./messages.ts";

/** How long the sockets may take to close once their streams have ended, in ms. */
const closingMs = 1000;
/** The total length of the requests that have no answer yet, in characters. */
const maxUnansweredLength = 64 * 1024 * 1024;
/** The refusals that happen although everything is set up correctly. */
const routineCodes: readonly unknown[] = ["unauthenticated", "rate_limited", "closed"];

/** The dependencies of {@linkcode Sockets}. */
interface SocketsDependencies {
  readonly host: Host;
  readonly calls: HttpCalls;
  access(): Access;
  config(): Config;
  /** Returns the response for a request that was not admitted. */
  refusal(error: unknown, requestId: string): Response;
  /** Counts a response. */
  count(status: number): void;
}

/** The origin of one socket's requests. */
interface SocketClient {
  readonly handshake: Handshake;
  readonly peer: Peer;
  /** The request that the handshake has authenticated, until the first stream is opened. */
  first: { readonly head: Head; readonly caller: Caller } | undefined;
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
  async accept(request: Request, { remoteAddr, keepBusy, drop }: Peer): Promise<Response> {
    const { host, access, config } = this.#deps;
    const peer = { remoteAddr };
    const head = firstHead(request);
    const handshake = new Handshake(request);
    const caller = await access().callerOf(handshake.request(head, config()), peer);
    if (!this.#quota.fits(caller.name)) {
      throw new MycnetError("overloaded", `${this.#quota.total} WebSockets are already open`);
    }
    const { socket, response } = upgrade(request);
    this.#quota.hold(caller.name);
    keepBusy?.();
    const client: SocketClient = { handshake, peer, first: { head, caller } };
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
    const { host, calls, access, config, refusal, count } = this.#deps;
    const requestId = host.id();
    const { first } = client;
    client.first = undefined;
    let stream: ResponseStream | undefined;
    let response: Response;
    try {
      const request = client.handshake.request(head, config(), body, signal);
      access().originOf(request); // The configuration may have changed since the handshake.
      const caller = first !== undefined && isDeepStrictEqual(first.head, head)
        ? await first.caller.renewed()
        : await access().callerOf(request, client.peer);
      const takeStream = (it: ResponseStream) => void (stream = it);
      const overSocket = { ...caller, hasJustArrived: false, takeStream };
      response = await calls.answer(request, overSocket, requestId);
    } catch (error) {
      if (codeOf(error) === "not_acceptable") this.logRefusal(error);
      response = refusal(error, requestId);
    }
    count(response.status);
    if (stream !== undefined) return { requestId, stream };
    return { requestId, refusal: (await response.text()).trimEnd() };
  }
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
