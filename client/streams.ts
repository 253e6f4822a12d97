/**
 * Opens a stream over the one WebSocket that a page has to each gateway, or else over HTTP.
 *
 * A failed handshake does not say why. So its first stream tries HTTP while the others wait. If that
 * works twice in a row, there are no WebSockets on the way to this gateway. Once is not enough: a
 * gateway may have started in between, and a page over plain HTTP has room for only six streams.
 */
import { CallError } from "./error.ts";
import { fetchDirectly } from "./loopback.ts";
import { type Head, Socket, type StreamEvent } from "./socket.ts";
import type { Problem } from "./types.ts";

/** How long a gateway without WebSockets is not asked for one, in ms. */
const httpOnlyMs = 60_000;
/** How long a gateway may take to return the digest of the cookies, in ms. */
const digestMs = 5000;
/** How many sockets one stream tries. */
const maxSockets = 3;
/** The longest head on a socket. A handshake has it in base64, and proxies allow 8 KiB a header. */
const maxHeadLength = 5000;
/** The longest body on a socket. A large message would hold up those of the other streams. */
const maxBodyLength = 64 * 1024;

interface Route {
  socket?: Socket;
  /** The digest of the page's cookies from before that socket's handshake, if it is known. */
  socketCookies?: unknown;
  /** The request for the present digest, which the streams of one moment share. */
  cookies?: Promise<unknown> | undefined;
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
  readonly body: string | null;
  readonly credentials: string | undefined;
  /** How long it waits for a handshake before it uses HTTP, in ms. */
  readonly patienceMs: number;
  /** Must abort when the stream is left. */
  readonly signal: AbortSignal;
}

/** A stream that the gateway has accepted over a socket. */
export interface SocketStream {
  readonly events: AsyncIterable<StreamEvent>;
  readonly requestId: string | undefined;
}

/** Returns an accepted stream, or the response from `overHttp`. */
export async function openStream(
  { url, headers, body, credentials, patienceMs, signal }: StreamRequest,
  overHttp: () => Promise<Response>,
): Promise<SocketStream | Response> {
  const page = globalThis.location;
  const target = new URL(url, page?.href);
  const [, base, path] = /^http(.*)(\/services\/[^/]+\/[^/]+)$/.exec(target.href) ?? [];
  const isOwnOrigin = target.origin === page?.origin;
  const cookies = credentials === "include" || (credentials !== "omit" && isOwnOrigin);
  const head: Head = { path, headers: Object.fromEntries(headers), cookies };
  const isLarge = JSON.stringify(head).length > maxHeadLength ||
    (body ?? "").length > maxBodyLength;
  if (!base || isLarge) return overHttp();
  const reliesOnCookies = cookies && !headers.has("authorization");
  const route = routes[base] ??= { misses: 0, httpUntilMs: 0 };
  const untilMs = performance.now() + patienceMs;
  const digest = reliesOnCookies && performance.now() >= route.httpUntilMs
    ? await waitUntil(untilMs, cookieDigest(route, `http${base}/services/?cookies`, credentials))
    : undefined;
  for (let tried = 0; tried < maxSockets; tried++) {
    if (route.probe) await waitUntil(untilMs, route.probe);
    signal.throwIfAborted();
    if (performance.now() < route.httpUntilMs) break;
    if (performance.now() >= untilMs) break;
    const isFirst = !route.socket?.isUsable || (reliesOnCookies && hasOldCookies(route, digest));
    try {
      if (isFirst) {
        route.socket = new Socket(`ws${base}/services/`, head);
        route.socketCookies = digest;
      }
    } catch {
      break; // The runtime has no WebSocket, or the page may not open one.
    }
    const socket = route.socket!;
    const events = socket.stream(head, body, signal);
    const answer = events.next();
    await waitUntil(untilMs, answer);
    socket.stopConnecting();
    const [name, value, requestId] = (await answer).value as StreamEvent;
    if (name === "lost") throw new Error("the WebSocket closed");
    if (name === "unconnected") {
      if (isFirst) return probe(route, overHttp(), signal);
      continue;
    }
    route.misses = 0;
    if (name === "open") return { events, requestId };
    const problem = value as Problem;
    if (problem.code === "not_acceptable") break;
    // The user may have signed in during the handshake.
    if (problem.status !== 401 || isFirst || !reliesOnCookies) {
      throw new CallError({ ...problem, requestId });
    }
    socket.isUsable = false;
  }
  return overHttp();
}

/** A socket has the cookies of its handshake. Only the gateway can see whether they have changed. */
function cookieDigest(
  route: Route,
  url: string,
  credentials: string | undefined,
): Promise<unknown> {
  const init = { credentials, signal: AbortSignal.timeout(digestMs) } as RequestInit;
  return route.cookies ??= fetchDirectly(url, init)
    .then((response) => response.json())
    .then((answer) => answer.cookies)
    .catch(() => {})
    .finally(() => route.cookies = undefined);
}

function hasOldCookies({ socket, socketCookies }: Route, digest: unknown): boolean {
  return digest === undefined ? socket!.hasOpened : digest !== socketCookies;
}

/** Waits for `work`, but not beyond a time. */
function waitUntil(untilMs: number, work: Promise<unknown>): Promise<unknown> {
  const leftMs = Math.max(0, untilMs - performance.now());
  let timer: ReturnType<typeof setTimeout>;
  const late = new Promise((resolve) => timer = setTimeout(resolve, leftMs));
  return Promise.race([work, late]).finally(() => clearTimeout(timer));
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
