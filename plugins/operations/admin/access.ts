/**
 * Authentication and scopes for the admin endpoint.
 *
 * A token has a name and a scope. Token files are reloaded while the node runs, so a token is
 * rotated by writing its file and revoked by removing the file.
 *
 * A browser never holds a token. A token's holder requests a single-use code that is valid for ten
 * minutes, and the page exchanges the code for a cookie. The cookie contains its scope and expiry,
 * signed with the token. It therefore survives a restart, and is revoked with the token. The node
 * stores only the sessions that were signed out.
 *
 * Browsers send cookies to all ports of a host, and from any page of the same site. A cookie is
 * therefore rejected if a header indicates another origin, and a mutating request must have this
 * endpoint as its `Origin`.
 */
import { type Rate, RateLimiter } from "@mycnet/protocols/balancing";
import { createHmac, timingSafeEqual } from "node:crypto";
import { type AdminScope, type Host, MycnetError } from "../../../core/mod.ts";
import { bearerToken, makeToken, tokenDigest } from "../../shared/http/token_files.ts";
import type { EndedSessions } from "./ended_sessions.ts";

/** The name of the node's own token, which has the scope `operate` and no rate limit. */
export const ownToken = "admin";
const codeMs = 10 * 60_000;
const maxCodes = 64;
const cookieSeconds = 12 * 3600;

/** The name and scope of an authenticated token. */
export interface Grant {
  readonly name: string;
  readonly scope: AdminScope;
}

/**
 * Returns the key for request and stream limits. It includes the scope, so that a read-only cookie
 * does not use up its operator's limits.
 */
export function accountOf({ name, scope }: Grant): string {
  return `"${name}" (${scope})`;
}

interface Key extends Grant {
  readonly digest: Uint8Array;
}

/** Authenticates requests by bearer token or session cookie, and rate-limits them. */
export class Access {
  readonly #host: Host;
  readonly ended: EndedSessions;
  readonly #cookie: string;
  readonly #rate: RateLimiter;
  readonly #codes = new Map<string, { readonly cookie: string; readonly untilMs: number }>();
  #keys: readonly Key[] = [];
  #lastExpiry = 0;
  /** Set until the first request, which must await it: reads the token files and starts polling them. */
  refresh: (() => Promise<void>) | undefined;

  constructor(host: Host, node: string, rate: Rate, ended: EndedSessions) {
    this.#host = host;
    this.ended = ended;
    this.#cookie = `mycnet-${node}=`;
    this.#rate = new RateLimiter(rate);
  }

  /** Replaces the set of valid tokens. */
  setTokens(tokens: readonly (Grant & { readonly token: string })[]): void {
    this.#keys = tokens.map(({ name, scope, token }) => ({
      name,
      scope,
      digest: tokenDigest(token),
    }));
  }

  /** @throws `unauthenticated`, or `permission_denied` for a cookie in a cross-origin request. */
  check({ headers, method }: Pick<Request, "headers" | "method">): Grant {
    if (headers.has("authorization")) {
      const shown = tokenDigest(bearerToken(headers) ?? "");
      const key = this.#keys.find(({ digest }) => timingSafeEqual(digest, shown));
      if (key !== undefined) return key;
      throw lacksToken("the token is not valid for this node");
    }
    const { name, scope } = this.#sessionOf({ headers, method });
    return { name, scope };
  }

  /** Ends the session of a request's cookie, if it has one. @throws as `EndedSessions.add`. */
  async signOut(request: Request): Promise<void> {
    if (request.headers.has("authorization") || this.grantOf(request) === undefined) return;
    const { name, expiry } = this.#sessionOf(request);
    await this.ended.add(name, expiry);
  }

  #sessionOf({ headers, method }: Pick<Request, "headers" | "method">): Grant & { expiry: number } {
    const cookie = headers.get("cookie")?.split(/; */).find((it) => it.startsWith(this.#cookie));
    if (cookie === undefined) throw lacksToken("the request has no token");
    checkOrigin({ headers, method });
    const [name, scope, until] = cookie.slice(this.#cookie.length).split(".");
    const expiry = Number(until);
    const key = this.#keys.find((it) => it.name === name);
    const isOurs = key !== undefined &&
      timingSafeEqual(tokenDigest(cookie), tokenDigest(this.#signed(key, scope, expiry)));
    if (!isOurs || expiry <= this.#host.wallTime()) {
      throw signedOut("the session cookie has expired or is invalid");
    }
    if (this.ended.has(name, expiry - cookieSeconds * 1000, expiry)) {
      throw signedOut("the session was signed out");
    }
    return { name, scope: scope === "operate" ? key.scope : "read", expiry };
  }

  /** Like {@linkcode check}, but returns undefined instead of throwing. */
  grantOf(request: Pick<Request, "headers" | "method">): Grant | undefined {
    try {
      return this.check(request);
    } catch {
      return undefined;
    }
  }

  /** Counts a request. @throws `rate_limited`. */
  count(grant: Grant, { headers }: Request): void {
    const { name } = grant;
    if (name === ownToken && headers.has("authorization")) return;
    const retryAfterMs = Math.ceil(this.#rate.take(accountOf(grant), this.#host.now()));
    if (retryAfterMs === 0) return;
    const message =
      `"${name}" exceeded the rate limit of ${this.#rate.rate.perSecond} requests per second`;
    const remedy = "Send fewer requests, or raise plugins.admin.rate.";
    const error = new MycnetError("rate_limited", message, { remedy });
    throw Object.assign(error, { details: { retryAfterMs } });
  }

  /** Creates a sign-in code for a browser, with the scope of the request's token or with `read`. */
  createSignInCode(request: Request, scope: AdminScope | undefined): string {
    // Otherwise a cookie could be renewed indefinitely.
    if (!request.headers.has("authorization")) {
      throw signedOut("a sign-in code can only be requested with a bearer token");
    }
    const key = this.check(request) as Key;
    const expiry = Math.ceil(this.#host.wallTime()) + cookieSeconds * 1000;
    this.#lastExpiry = Math.max(expiry, this.#lastExpiry + 1);
    const cookie = this.#signed(key, scope === "read" ? scope : key.scope, this.#lastExpiry);
    const own = [...this.#codes].filter(([, it]) => it.cookie.includes(`=${key.name}.`));
    if (own.length >= maxCodes) this.#codes.delete(own[0][0]);
    const code = makeToken(this.#host).slice(0, 22);
    this.#codes.set(code, { cookie, untilMs: this.#host.now() + codeMs });
    return code;
  }

  /**
   * Returns the `Set-Cookie` value for a request's `Mycnet-Code`. For DELETE, it clears the cookie.
   */
  cookieFor(request: Request): string {
    checkOrigin(request);
    const secure = request.headers.get("origin")!.startsWith("https:") ? "; Secure" : "";
    const rules = `; Path=/; HttpOnly; SameSite=Strict${secure}; Max-Age=`;
    if (request.method === "DELETE") return `${this.#cookie}${rules}0`;
    const code = request.headers.get("mycnet-code") ?? "";
    const found = this.#codes.get(code);
    this.#codes.delete(code);
    if (found === undefined || found.untilMs <= this.#host.now()) {
      throw signedOut("the sign-in code has already been used, or is older than ten minutes");
    }
    return `${found.cookie}${rules}${cookieSeconds}`;
  }

  #signed({ name, digest }: Key, scope: string, until: number): string {
    const text = `${this.#cookie}${name}.${scope}.${until}`;
    return `${text}.${createHmac("sha256", digest).update(text).digest("base64url")}`;
  }
}

/** Anyone can get this answer, so it names the file without the node's real path. */
function lacksToken(message: string): MycnetError {
  const remedy = 'Send "Authorization: Bearer <token>". The token is in ' +
    ".mycnet/nodes/<id>/admin.token on the node's machine, unless node.stateDir or " +
    "plugins.admin names another place. For a browser, run `mycnet dashboard`.";
  return new MycnetError("unauthenticated", message, { remedy });
}

function signedOut(message: string): MycnetError {
  const remedy = "Run `mycnet dashboard` and open the address that it prints.";
  return new MycnetError("unauthenticated", message, { remedy });
}

function checkOrigin({ headers, method }: Pick<Request, "headers" | "method">): void {
  const origin = headers.get("origin");
  const isOwn = origin === null
    ? method === "GET" || method === "HEAD"
    : URL.parse(origin)?.host === headers.get("host");
  if (isOwn && ["same-origin", "none", null].includes(headers.get("sec-fetch-site"))) return;
  throw new MycnetError(
    "permission_denied",
    "origin: the request does not come from this node's dashboard",
    {
      remedy: "Use a bearer token. A proxy in front of the dashboard must forward the Host header.",
    },
  );
}
