/**
 * Opens a stream over the one WebSocket that a page has to each gateway, or else over HTTP.
 *
 * A failed handshake does not say why. So its first stream tries HTTP while the others wait. If that
 * works twice in a row, there are no WebSockets on the way to this gateway. Once is not enough: a
 * gateway may have started in between, and a page over plain HTTP has room for only six streams.
 */
import { CallError } from "./error.ts";
import { type Head, Socket, type StreamEvent } from "./socket.ts";
import type { Problem } from "./types.ts";

/** How long a gateway without WebSockets is not asked for one, in ms. */
const httpOnlyMs = 60_000;
/** How many sockets one stream tries. */
const maxSockets = 3;

interface Route {
  socket?: Socket;
  /** Set while a stream tries HTTP. Rejects if the gateway is unreachable. */
  probe?: Promise<unknown> | undefined;
  /** How often in a row HTTP has worked after a handshake had failed. */
  misses: number;
  httpUntilMs: number;
}

/** By the gateway's URL. All clients share them, since each stream has its own credentials. */
const routes: Record<string, Route> = {};

/** A request for a stream. */
export interface StreamRequest {
  readonly url: string;
  readonly headers: Headers;
  readonly body: unknown;
  readonly credentials: string | undefined;
  /** Must abort when the stream is left. */
  readonly signal: AbortSignal;
}

/** Returns the events of an accepted stream, or the response from `overHttp`. */
export async function openStream(
  { url, headers, body, credentials, signal }: StreamRequest,
  overHttp: () => Promise<Response>,
): Promise<AsyncIterable<StreamEvent> | Response> {
  const page = globalThis.location;
  const target = new URL(url, page?.href);
  const [, base, path] = /^http(.*)(\/services\/[^/]+\/[^/]+)$/.exec(target.href) ?? [];
  if (!base) return overHttp();
  const isOwnOrigin = target.origin === page?.origin;
  const cookies = credentials === "include" || (credentials !== "omit" && isOwnOrigin);
  const head: Head = { path, headers: Object.fromEntries(headers), cookies };
  const route = routes[base] ??= { misses: 0, httpUntilMs: 0 };
  for (let tried = 0; tried < maxSockets; tried++) {
    await route.probe;
    signal.throwIfAborted();
    if (performance.now() < route.httpUntilMs) break;
    const isFirst = !route.socket?.isUsable;
    try {
      if (isFirst) route.socket = new Socket(`ws${base}/services/`, head);
    } catch {
      break; // The runtime has no WebSocket, or the page may not open one.
    }
    const socket = route.socket!;
    const events = socket.stream(head, body, signal);
    const [name, value] = (await events.next()).value as StreamEvent;
    if (name === "lost") throw new Error("the WebSocket closed");
    if (name === "unconnected") {
      if (isFirst) return probe(route, overHttp(), signal);
      continue;
    }
    route.misses = 0;
    if (name === "open") return events;
    const problem = value as Problem;
    if (problem.code === "not_acceptable") break;
    // A socket has the cookies of its handshake, and the user may have signed in since.
    if (problem.status !== 401 || isFirst || !cookies || headers.has("authorization")) {
      throw new CallError(problem);
    }
    socket.isUsable = false;
  }
  return overHttp();
}

function probe(route: Route, response: Promise<Response>, signal: AbortSignal): Promise<Response> {
  route.probe = response.then(() => {
    if (++route.misses < 2) return;
    route.misses = 0;
    route.httpUntilMs = performance.now() + httpOnlyMs;
  }, (error) => {
    if (!signal.aborted && !(error instanceof CallError)) throw error;
  }).finally(() => route.probe = undefined);
  route.probe.catch(() => {}); // No other stream may be waiting.
  return response;
}
