/** `Deno.serve` for plain HTTP/1.1, as the admin endpoint and the probes use it. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { needsDeno } from "../../core/kit/needs_deno.ts";
import { headersOf, Request } from "./http_client.ts";
import { addressOf, bind } from "./sockets.ts";

type Handler = Deno.ServeHandler<Deno.NetAddr>;
type Server = Pick<Deno.HttpServer<Deno.NetAddr>, "addr" | "finished" | "shutdown" | "unref">;

interface Options extends Deno.ServeTcpOptions, Partial<Deno.TlsCertifiedKeyPem> {
  readonly onError: (error: unknown) => Response;
}

export function serve(options: Options, handler: Handler): Server {
  if (options.cert !== undefined) throw needsDeno("Serving HTTPS");
  // An upload may take long, and Deno keeps an idle connection, on which proxies rely.
  const server = createServer({ requestTimeout: 0, keepAliveTimeout: 0 }, (incoming, outgoing) => {
    outgoing.once("close", () => {
      if (!server.listening) server.closeIdleConnections();
    });
    answer(incoming, outgoing, handler, options.onError).catch(() => outgoing.destroy());
  });
  const addr = bind(server, options.hostname, options.port);
  server.on("error", () => {}); // The server goes on after a failed accept.
  const finished = new Promise<void>((resolve) => server.once("close", resolve));
  const shutdown = (): Promise<void> => {
    if (server.listening) server.close();
    return finished;
  };
  options.signal?.addEventListener("abort", () => {
    void shutdown();
    server.closeAllConnections();
  });
  return { addr, finished, shutdown, unref: () => server.unref() };
}

async function answer(
  incoming: IncomingMessage,
  outgoing: ServerResponse,
  handler: Handler,
  onError: Options["onError"],
): Promise<void> {
  const { method, headers, socket, url = "/" } = incoming;
  const disconnected = new AbortController();
  const completed = new Promise<void>((resolve) => outgoing.once("close", resolve));
  outgoing.once("close", () => {
    if (!outgoing.writableFinished) disconnected.abort();
  });
  const hasBody = method !== "GET" && method !== "HEAD" &&
    (Number(headers["content-length"]) > 0 || "transfer-encoding" in headers);
  let request: globalThis.Request;
  try {
    request = new Request(
      url.startsWith("/") ? `http://${headers.host ?? "localhost"}${url}` : url,
      {
        method,
        headers: headersOf(incoming),
        // A handler that stops reading must still be able to answer.
        body: hasBody ? ReadableStream.from(plainChunks(incoming)) : null,
        signal: disconnected.signal,
      },
    );
  } catch {
    return void outgoing.writeHead(400).end(); // The method, target or Host header is invalid.
  }
  // A request's signal stops following ours once the request is garbage.
  void completed.then(() => request);
  const remoteAddr = addressOf(socket.remoteAddress, socket.remotePort);
  const response = await Promise.try(handler, request, { remoteAddr, completed }).catch(onError);
  // Otherwise the rest of the body would hold up the connection's next request.
  if (hasBody && !incoming.complete) outgoing.once("finish", () => incoming.resume());
  outgoing.writeHead(response.status, [...response.headers].flat());
  if (response.body === null || method === "HEAD") {
    outgoing.end();
    return await response.body?.cancel();
  }
  outgoing.flushHeaders(); // A stream's first event may be late.
  await send(response.body, outgoing, disconnected.signal);
}

/** Writes a body, and cancels it if the client goes away, also while it waits for a chunk. */
async function send(
  body: ReadableStream<Uint8Array>,
  outgoing: ServerResponse,
  signal: AbortSignal,
): Promise<void> {
  if (signal.aborted) return await body.cancel();
  const reader = body.getReader();
  signal.addEventListener("abort", () => reader.cancel().catch(() => {}));
  while (true) {
    const { done, value } = await reader.read();
    if (done) return void outgoing.end();
    if (!outgoing.write(value)) await once(outgoing, "drain", { signal });
  }
}

async function* plainChunks(incoming: IncomingMessage): AsyncIterable<Uint8Array<ArrayBuffer>> {
  for await (const chunk of incoming.iterator({ destroyOnReturn: false })) {
    yield new Uint8Array(chunk);
  }
}
