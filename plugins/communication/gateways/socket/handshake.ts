/**
 * Turns a stream that is opened over a WebSocket into the HTTP request that it stands for, so that
 * it passes the same checks.
 *
 * The request has the handshake's headers and the client's own. A proxy sees only the former, so it
 * can neither remove nor replace the latter, as it would a forged `X-User`. So a client may send only
 * known headers and those that the configuration lists, and none that the handshake has too.
 *
 * A browser sends cookies with every handshake. They count only where `fetch` would have sent them.
 */
import { hash } from "node:crypto";
import { invalidFields } from "../../../shared/http/body.ts";
import { type Head, needsHttp } from "./messages.ts";

/** The part of the gateway's configuration that decides what a request may have. */
export interface HeaderRules {
  readonly credentials: boolean;
  readonly webSocket: false | { readonly headers: readonly string[] };
}

const knownHeaders =
  /^(authorization|idempotency-key|last-event-id|traceparent|tracestate|mycnet-.*)$/;
/** Headers that describe the handshake itself, or that are the same for every stream. */
const transportHeaders =
  /^(accept|connection|content-length|content-type|transfer-encoding|upgrade|sec-websocket-.*)$/;
const encoder = new TextEncoder();

/** What a socket keeps of its handshake. Deno's request cannot be read after the upgrade. */
export class Handshake {
  readonly #origin: string;
  readonly #headers: [string, string][];

  /** @throws `not_acceptable`. */
  constructor({ url, headers }: Request) {
    if (!headers.has("upgrade") && headers.has("sec-websocket-protocol")) {
      const remedy = "Have the proxy pass the Upgrade and Connection headers, over HTTP/1.1.";
      throw needsHttp("the handshake has no Upgrade header", remedy);
    }
    this.#origin = new URL(url).origin;
    this.#headers = [...headers].filter(([name]) => !transportHeaders.test(name));
  }

  /** Returns the request of one stream. @throws `not_acceptable`, `invalid_argument`. */
  request(head: Head, rules: HeaderRules, body?: string | null, signal?: AbortSignal): Request {
    if (rules.webSocket === false) throw needsHttp("WebSockets are turned off", "Use HTTP.");
    const headers = new Headers(this.#headers);
    if (!head.cookies) headers.delete("cookie");
    else if (headers.has("cookie") && !rules.credentials && isCrossOrigin(headers)) {
      throw needsHttp(
        `a page of ${headers.get("origin")} may not send cookies to the host ${
          headers.get("host")
        }`,
        "Have the proxy pass the Host header with its port ($http_host in nginx). For a page of " +
          "another origin, set the gateway's `credentials` option.",
      );
    }
    for (const [name, value] of Object.entries(head.headers)) {
      addHeader(headers, name.toLowerCase(), value, rules.webSocket.headers);
    }
    const bytes = encoder.encode(body ?? "");
    headers.set("content-type", "application/json");
    headers.set("content-length", `${bytes.length}`);
    const init = { method: "POST", headers, signal, body: bytes.length > 0 ? bytes : null };
    return new Request(this.#origin + head.path, init);
  }
}

/**
 * Lets a page see whether its cookies are still those of its socket. The digest is short, because
 * the page may not be allowed to read them.
 */
export function cookieDigest({ headers }: Request): Response {
  const cookies = hash("sha256", headers.get("cookie") ?? "").slice(0, 12);
  return Response.json({ cookies }, { headers: { "cache-control": "no-store" } });
}

function isCrossOrigin(headers: Headers): boolean {
  const origin = headers.get("origin");
  return origin !== null && URL.parse(origin)?.host !== headers.get("host");
}

function addHeader(headers: Headers, name: string, value: string, listed: readonly string[]): void {
  if (transportHeaders.test(name)) return;
  if (!knownHeaders.test(name) && !listed.some((it) => it.toLowerCase() === name)) {
    const remedy = "List it in the gateway's `webSocket.headers`, or use HTTP.";
    throw needsHttp(`the header ${JSON.stringify(name)} may not be sent over a WebSocket`, remedy);
  }
  try {
    if (!headers.has(name)) headers.set(name, value);
  } catch {
    throw invalidFields([{ field: name, message: "is not a valid HTTP header" }]);
  }
  if (headers.get(name) === value.trim()) return;
  throw needsHttp(`the socket's handshake has another ${name} header`, "Use HTTP.");
}
