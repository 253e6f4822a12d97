/** Keeps requests for this machine away from `HTTP_PROXY`, to which Deno would send their tokens. */

/** The part of Deno's API that is used here. This package also runs without it. */
interface DenoApi {
  readonly permissions: { querySync(of: { name: "env" }): { readonly state: string } };
  readonly env: { get(name: string): string | undefined };
  createHttpClient?(
    options: { proxy: { transport: "tcp"; hostname: string; port: number } },
  ): object;
}

const deno = (globalThis as { Deno?: DenoApi }).Deno;
/** The node's `isLocalUrl`, for the origin of a parsed URL. A test keeps the two the same. */
const localOrigin =
  /^(http|ws):\/\/((.*\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::(1?|ffff:7f\w\w:\w+)\])(:\d+)?$/;
const proxyVariables = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
/** By host and port. */
const clients = new Map<string, object>();

/** True unless the process is known to have no proxy. */
function mayHaveProxy({ permissions, env }: DenoApi): boolean {
  if (permissions.querySync({ name: "env" }).state !== "granted") return true;
  return proxyVariables.some((it) => env.get(it));
}

/** Returns the option of Deno's `fetch` and `WebSocket` that bypasses a proxy, if a URL needs it. */
export function directOption(url: string): object | undefined {
  if (!deno?.createHttpClient || !URL.canParse(url)) return undefined;
  const { origin, host, hostname, port } = new URL(url);
  if (!localOrigin.test(origin) || !mayHaveProxy(deno)) return undefined;
  let client = clients.get(host);
  if (client === undefined) {
    const proxy = { transport: "tcp", hostname, port: Number(port || 80) } as const;
    client = deno.createHttpClient({ proxy });
    clients.set(host, client);
  }
  return { client };
}

/** Like `fetch`, but connects directly to this machine. */
export function fetchDirectly(url: string, init: RequestInit): Promise<Response> {
  return fetch(url, { ...init, ...directOption(url) });
}
