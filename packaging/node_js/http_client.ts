/**
 * `fetch` with a `Deno.HttpClient`. Node's own `fetch` takes no certificates, so such a request goes
 * through `node:http` or `node:https`.
 */
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import process from "node:process";
import { Readable } from "node:stream";
import { getCACertificates } from "node:tls";

/** How long an idle connection is kept, in ms. */
const idleMs = 4000;
const statusesWithoutBody: readonly number[] = [204, 205, 304];
const redirectStatuses: readonly number[] = [301, 302, 303, 307, 308];

/** Like `Request`, but a body may be a stream without the option `duplex`. */
export const Request: typeof globalThis.Request = new Proxy(globalThis.Request, {
  construct: (Target, [input, init]) => new Target(input, { duplex: "half", ...init }),
});

type ClientOptions = Deno.CreateHttpClientOptions & Partial<Deno.TlsCertifiedKeyPem>;

class HttpClient implements Disposable {
  readonly agents: Readonly<Record<string, http.Agent>>;

  /** The runtime sets `proxy` only to connect directly. */
  constructor({ caCerts = [], cert, key, proxy }: ClientOptions) {
    const proxyEnv = proxy === undefined ? { ...process.env } : undefined;
    const common = { keepAlive: true, timeout: idleMs, proxyEnv };
    const ca = [...getCACertificates(), ...caCerts];
    this.agents = {
      "http:": new http.Agent(common),
      "https:": new https.Agent({ ...common, ca, cert, key }),
    };
  }

  /** A response that is still being read keeps its connection until it ends. */
  close(): void {
    for (const agent of Object.values(this.agents)) {
      agent.maxFreeSockets = 0;
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

export function createHttpClient(options: ClientOptions): HttpClient {
  return new HttpClient(options);
}

export function headersOf({ headersDistinct }: http.IncomingMessage): [string, string][] {
  return Object.entries(headersDistinct)
    .flatMap(([name, values = []]) => values.map((value): [string, string] => [name, value]));
}

/** With a client, it follows no redirect. The runtime never asks for that. */
export async function fetch(
  url: string,
  init?: Omit<RequestInit, "client"> & { readonly client?: HttpClient },
): Promise<Response> {
  if (init?.client === undefined) return await globalThis.fetch(url, init as RequestInit);
  const { client, signal, ...rest } = init;
  const request = new Request(url, rest);
  const body = new Uint8Array(await request.arrayBuffer());
  const { protocol } = new URL(url);
  const outgoing = (protocol === "https:" ? https : http).request(url, {
    agent: client.agents[protocol],
    method: request.method,
    headers: Object.fromEntries(request.headers),
    signal: signal ?? undefined,
  });
  outgoing.on("error", () => {}); // Once the response has started, its body throws the error.
  let isConnected = false;
  outgoing.once("socket", (socket) => {
    isConnected = !socket.connecting;
    if (!isConnected) socket.once("connect", () => isConnected = true);
  });
  outgoing.end(body.length > 0 ? body : undefined);
  const [incoming]: http.IncomingMessage[] = await once(outgoing, "response").catch((error) => {
    if (signal?.aborted) throw signal.reason;
    // These are Deno's words, by which the runtime knows that nothing was sent.
    const prefix = `error sending request for url (${url}): ` +
      (isConnected ? "" : "client error (Connect): ");
    throw new TypeError("fetch failed", {
      cause: new Error(prefix + (error.message || error.code)),
    });
  });
  const status = incoming.statusCode!;
  if (request.redirect !== "manual" && redirectStatuses.includes(status)) {
    incoming.destroy();
    throw new TypeError("fetch failed", { cause: new Error("unexpected redirect") });
  }
  const responseInit = { status, statusText: incoming.statusMessage, headers: headersOf(incoming) };
  if (!statusesWithoutBody.includes(status)) {
    return new Response(Readable.toWeb(incoming) as ReadableStream, responseInit);
  }
  incoming.resume();
  return new Response(null, responseInit);
}
