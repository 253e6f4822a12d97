/**
 * Makes HTTPS clients trust the operating system's certificate authorities as well as Mozilla's,
 * which are Deno's default. Links between nodes never use either.
 */
import { readEnvIfGranted } from "../../../core/mod.ts";
import { type ClientFactory, clientFor, fetchNamingProxy } from "./forward_proxy.ts";
import { nodeTls } from "../node/builtins.ts";

/** The system's root certificates as PEM; none if they cannot be read or Deno is told what to trust. */
function systemRoots(): string[] {
  if (readEnvIfGranted("DENO_TLS_CA_STORE") !== undefined) return [];
  try {
    // Deno 2.9 rejects `--allow-sys=ca`, so plugins cannot declare this permission. The query avoids a prompt.
    const permission = { name: "sys", kind: "ca" } as unknown as Deno.PermissionDescriptor;
    if (Deno.permissions.querySync(permission).state !== "granted") return [];
    return nodeTls().getCACertificates("system");
  } catch {
    return []; // Minimal container images have no store.
  }
}

function isUsable(root: string): boolean {
  try {
    Deno.createHttpClient({ caCerts: [root] }).close();
    return true;
  } catch {
    return false;
  }
}

/** Creates an HTTP client that also trusts the system's roots. */
export function clientWithSystemRoots(options: Deno.CreateHttpClientOptions): Deno.HttpClient {
  const caCerts = systemRoots();
  try {
    return Deno.createHttpClient({ caCerts, ...options });
  } catch {
    // One malformed certificate makes Deno refuse the whole list.
    return Deno.createHttpClient({ caCerts: caCerts.filter(isUsable), ...options });
  }
}

/**
 * Like `fetch`, but also trusts the system's roots, and treats proxies as forward_proxy.ts says.
 * For occasional requests: connections are not reused, so Deno never sends one again.
 * @param http1 false makes plain HTTP use version 2, which HTTPS negotiates anyway.
 */
export async function fetchWithSystemRoots(
  url: string,
  init: RequestInit,
  http1 = true,
): Promise<Response> {
  const target = new URL(url);
  const create: ClientFactory = target.protocol === "https:"
    ? clientWithSystemRoots
    : (options) => Deno.createHttpClient({ ...options, http1 });
  // The response's body remains readable after the client is closed.
  using client = clientFor(target, create);
  return await fetchNamingProxy(url, { ...init, client });
}
