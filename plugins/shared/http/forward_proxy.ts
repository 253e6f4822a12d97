/**
 * How HTTP clients treat `HTTP_PROXY` and its siblings. Make every such client with this file.
 *
 * Deno sends even a request for a loopback address to the proxy, which then has its credentials, and
 * cannot reach this machine's server. So such requests connect directly, as those of Go do.
 */
import { isLoopback, readEnvIfGranted, textOf } from "../../../core/mod.ts";
import { nodeNet } from "../node/builtins.ts";

/** The statuses with which a proxy says that it has not reached the server. */
const proxyStatuses: readonly number[] = [407, 502, 503, 504];

function hostOf({ hostname }: URL): string {
  return hostname.replace(/^\[|\]$/g, "");
}

/** True if a URL names this machine. An unspecified address connects to it too. */
export function isLocalUrl(url: URL): boolean {
  const host = hostOf(url).replace(/\.$/, "");
  return isLoopback(host) || ["0.0.0.0", "::"].includes(host) || host.endsWith(".localhost") ||
    /^::ffff:7f\w\w:/.test(host);
}

function readVariable(name: string): string | undefined {
  return readEnvIfGranted(name) || readEnvIfGranted(name.toLowerCase()) || undefined;
}

/** True if an entry of `NO_PROXY` covers a host. It is `*`, a domain, an address or a subnet. */
function covers(entry: string, host: string): boolean {
  const [address, bits] = entry.split("/");
  if (bits === undefined) {
    const domain = entry.replace(/^\./, "");
    return entry === "*" || host === domain || host.endsWith(`.${domain}`);
  }
  const { BlockList, isIP } = nodeNet();
  if (isIP(host) === 0 || isIP(host) !== isIP(address)) return false;
  const family = isIP(host) === 4 ? "ipv4" : "ipv6";
  const subnet = new BlockList();
  try {
    subnet.addSubnet(address, Number(bits), family);
  } catch {
    return false; // Deno ignores a malformed entry too.
  }
  return subnet.check(host, family);
}

/** Returns the variable whose proxy Deno would use for a URL, as far as this process may read it. */
function proxyVariableOf(url: URL): string | undefined {
  const own = url.protocol === "https:" ? "HTTPS_PROXY" : "HTTP_PROXY";
  const variable = [own, "ALL_PROXY"].find(readVariable);
  if (variable === undefined) return undefined;
  const exempt = readVariable("NO_PROXY")?.toLowerCase().split(",") ?? [];
  return exempt.some((it) => covers(it.trim(), hostOf(url))) ? undefined : variable;
}

/** Returns the words that name a request's proxy at the end of an error. Empty if it has none. */
export function proxyNote(address: string | URL): string {
  const url = new URL(address);
  if (isLocalUrl(url)) return "";
  const variable = proxyVariableOf(url);
  if (variable === undefined) return "";
  const proxy = readVariable(variable)!.replace(/^.*@|^\w+:\/\//s, "").replace(/\/.*/s, "");
  return ` (through the proxy ${proxy} of ${variable}; to bypass it, add ${
    hostOf(url)
  } to NO_PROXY)`;
}

/** Creates a client with further options. */
export type ClientFactory = (options: Deno.CreateHttpClientOptions) => Deno.HttpClient;

/** Creates the client for a URL. That for a local URL serves only its origin. */
export function clientFor(url: URL, create: ClientFactory): Deno.HttpClient {
  if (!isLocalUrl(url)) return create({});
  if (url.protocol === "http:") {
    const port = Number(url.port || 80);
    return create({ proxy: { transport: "tcp", hostname: url.hostname, port } });
  }
  // That transport has no TLS. A client reads the variables only as it is created.
  const { state } = Deno.permissions.querySync({ name: "env", variable: "NO_PROXY" });
  if (state !== "granted" || proxyVariableOf(url) === undefined) return create({});
  const before = readEnvIfGranted("NO_PROXY");
  Deno.env.set("NO_PROXY", [hostOf(url), readVariable("NO_PROXY") ?? []].flat().join(","));
  try {
    return create({});
  } finally {
    if (before === undefined) Deno.env.delete("NO_PROXY");
    else Deno.env.set("NO_PROXY", before);
  }
}

/** Like `fetch`, but a failure names the proxy in its `cause`, and a proxy's error page is one. */
export async function fetchNamingProxy(
  url: string,
  init: RequestInit & { readonly client: Deno.HttpClient },
): Promise<Response> {
  const failure = (reason: string): TypeError =>
    new TypeError("fetch failed", { cause: new Error(reason + proxyNote(url)) });
  const response = await fetch(url, init).catch((error) => {
    const isNetworkError = error instanceof TypeError && !init.signal?.aborted;
    throw isNetworkError && proxyNote(url) !== "" ? failure(textOf(error.cause ?? error)) : error;
  });
  // Only plain HTTP lets a proxy answer. The servers word their own errors in JSON or XML.
  const mayBeOfProxy = proxyStatuses.includes(response.status) && url.startsWith("http:") &&
    !/json|xml/.test(response.headers.get("content-type") ?? "");
  if (!mayBeOfProxy || proxyNote(url) === "") return response;
  await response.body?.cancel();
  throw failure(`HTTP ${response.status}`);
}
