/** CORS for the listed origins, and protection against cross-site request forgery (CSRF). */

/**
 * True if a browser sent a request without `Origin` for a page that is not known to be the
 * gateway's own. Images, scripts, frames, links and no-cors fetches are such requests, and they
 * carry the user's cookies. All of them are GET or HEAD, which is enough to subscribe.
 */
export function isFromForeignPage(
  { headers, method }: Request,
  origins: readonly string[],
): boolean {
  const site = headers.get("sec-fetch-site");
  // "same-site" includes sibling domains and other ports. "none" is the address bar.
  if (site !== null) return site !== "same-origin" && site !== "none";
  if (method !== "GET" && method !== "HEAD") return false;
  // Over plain HTTP, browsers omit Sec-Fetch-Site. A page can withhold its Referer, but can forge
  // neither that nor, without a preflight, the User-Agent.
  if (!headers.has("cookie") || !headers.get("user-agent")?.startsWith("Mozilla/")) return false;
  const page = URL.parse(headers.get("referer") ?? "");
  return page === null || !(page.host === headers.get("host") || origins.includes(page.origin));
}

/** The answer to a browser that asks what a page may send. */
export function preflight({ headers }: Request): Response {
  const asked = headers.get("access-control-request-headers");
  return new Response(null, {
    status: 204,
    headers: {
      "access-control-allow-methods": "GET, POST",
      // Any: a function of the program's may want its own.
      "access-control-allow-headers": asked ?? "",
      "access-control-max-age": "600",
      // A public page that asks for an address of a private network has to be told so as well.
      "access-control-allow-private-network": "true",
    },
  });
}

/** Tells a browser that the page may see an answer, with `credentials` also to a request with cookies. */
export function showTo(origin: string, response: Response, credentials: boolean): Response {
  const { headers } = response;
  headers.set("vary", "origin");
  headers.set("access-control-allow-origin", origin);
  if (credentials) headers.set("access-control-allow-credentials", "true");
  headers.set("access-control-expose-headers", "allow, retry-after, www-authenticate");
  return response;
}
