/**
 * A WebSocket transport, for client nodes that reach the cluster only through HTTP.
 *
 * The nodes' mutual TLS runs inside the WebSocket, so a proxy can neither read nor forge a call.
 */
import {
  type Carrier,
  definePlugin,
  identity,
  type Plugin,
  secureTransport,
  settings,
  type Transport,
  transport,
} from "@mycnet/runtime/plugin";
import { once } from "node:events";
import { createServer } from "node:http";
import { Duplex } from "node:stream";
import { WebSocket, WebSocketServer } from "ws";
import { z } from "zod";

// Unlike the built-in WebSocket, that of `ws` can limit a message's size and stop reading.
const limits = { maxPayload: 64 * 1024, perMessageDeflate: false };

function carrierOf(socket: WebSocket): Carrier {
  socket.on("error", () => {}); // "close" follows.
  return {
    readable: new ReadableStream({
      start(controller) {
        socket.on("close", () => controller.close());
        socket.on("message", (bytes: Uint8Array) => {
          controller.enqueue(bytes);
          if (controller.desiredSize! <= 0) socket.pause();
        });
      },
      pull: () => socket.resume(),
    }),
    writable: new WritableStream({
      write: (bytes) =>
        new Promise((resolve, reject) =>
          socket.send(bytes, (it?: Error) => it ? reject(it) : resolve())
        ),
    }),
    close: () => socket.terminate(),
  };
}

const plugin: Plugin<Transport> = definePlugin({
  name: "example",
  summary: "Links over WebSocket, with mutual TLS inside.",
  provides: transport,
  needs: { settings, identity },
  config: z.strictObject({
    bindAddress: z.string().optional().describe("The host:port to listen on. Default: none."),
    advertiseAddress: z.string().optional().describe("The host:port that other nodes dial."),
  }),
  permissions: () => ({ net: true, env: ["WS_NO_BUFFER_UTIL", "WS_NO_UTF_8_VALIDATE"] }),
  setup: (scope) =>
    secureTransport(scope, {
      scheme: "ws",

      async dial({ hostname, port }, signal) {
        const host = hostname.includes(":") ? `[${hostname}]` : hostname;
        const socket = new WebSocket(`ws://${host}:${port}`, limits);
        const carrier = carrierOf(socket);
        try {
          await once(socket, "open", { signal });
          return carrier;
        } catch (error) {
          carrier.close();
          throw error;
        }
      },

      listen(address, accept, failed) {
        const { host, signal, needs: { settings } } = scope;
        const upgrades = new WebSocketServer({ ...limits, noServer: true });
        const serve = (tcp: Deno.TcpConn): void => {
          const socket = Duplex.fromWeb(tcp as never, { signal }); // Node has other stream types.
          const timer = host.after(settings.connectionTimeoutMs, () => socket.destroy());
          socket.on("close", () => timer[Symbol.dispose]());
          createServer((_request, response) => response.writeHead(426).end())
            .on("upgrade", (request, _socket, head) =>
              upgrades.handleUpgrade(request, socket, head, (it: WebSocket) => {
                timer[Symbol.dispose]();
                accept(carrierOf(it), tcp.remoteAddr);
              }))
            .emit("connection", socket);
          tcp.setNoDelay(true);
        };
        // In Deno, a listener of node:http never accepts again after a lack of file descriptors.
        const listener = scope.own(Deno.listen(address));
        (async () => {
          // `failed` reports the error in health, and waits before the next attempt.
          while (!signal.aborted) {
            await listener.accept().then(serve).catch(failed);
          }
        })();
        return listener.addr.port;
      },
    }),
});
export default plugin;
