/** CORS for the listed origins, and protection against cross-site request forgery (CSRF). */
import { MycnetError, requestIdHeader } from "../../../../core/mod.ts";
import { leaseHeader } from "../http/leases.ts";

const exposedHeaders = [
  "accept-ranges",
  "allow",
  "content-disposition",
  "content-range",
  "etag",
  "retry-after",
  "www-authenticate",
  leaseHeader,
  requestIdHeader,
].join(", ");

/**
 * True if a browser sent a request without `Origin` for a page that is not known to be the
 * gateway's own. Images, scripts, frames, links and no-cors fetches are such requests, and they
 * carry the user's cookies. All of them are GET or HEAD, which is enough to subscribe.
 */
export function isFromForeignPage(request: Request, origins: readonly string[]): boolean {
  const { headers } = request;
  const site = headers.get("sec-fetch-site");
  // "same-site" includes sibling domains and other ports. "none" is the address bar.
  if (site !== null) return site !== "same-origin" && site !== "none";
  if (!isLink(request)) return false;
  // Over plain HTTP, browsers omit Sec-Fetch-Site. A page can withhold its Referer, but can forge
  // neither that nor, without a preflight, the User-Agent.
  if (!headers.has("cookie") || !headers.get("user-agent")?.startsWith("Mozilla/")) return false;
  const page = URL.parse(headers.get("referer") ?? "");
  return page === null || !(page.host === headers.get("host") || origins.includes(page.origin));
}

/** True for a request that an image or a link can make. */
export function isLink({ method }: Request): boolean {
  return method === "GET" || method === "HEAD";
}

/** Returns the refusal of a foreign page's request. */
export function missingOrigin(): MycnetError {
  return new MycnetError("permission_denied", "a cross-origin request must have an Origin header", {
    remedy: "Use fetch or EventSource from a page of the gateway's `origins`.",
  });
}

/** Responds to a CORS preflight request. */
export function preflight({ headers }: Request): Response {
  const asked = headers.get("access-control-request-headers");
  return new Response(null, {
    status: 204,
    headers: {
      "access-control-allow-methods": "GET, POST, PUT",
      // Allow any header: an application's authentication function may need its own.
      "access-control-allow-headers": asked ?? "",
      "access-control-max-age": "600",
      // Required when a public page requests a private network address.
      "access-control-allow-private-network": "true",
    },
  });
}

/**
 * Adds the CORS headers that let a page read a response, with `credentials` also for requests with
 * cookies.
 */
export function withCorsHeaders(
  origin: string,
  response: Response,
  credentials: boolean,
): Response {
  const { headers } = response;
  headers.set("vary", "origin");
  headers.set("access-control-allow-origin", origin);
  if (credentials) headers.set("access-control-allow-credentials", "true");
  headers.set("access-control-expose-headers", exposedHeaders);
  return response;
}
