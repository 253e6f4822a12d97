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
import type { AddressInfo } from "node:net";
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

      async listen({ hostname, port }, accept) {
        const server = createServer((_request, response) => response.writeHead(426).end());
        server.setTimeout(scope.needs.settings.connectionTimeoutMs); // Until the upgrade.
        const upgrades = new WebSocketServer({ ...limits, noServer: true });
        server.on("upgrade", (request, socket, head) => {
          const { remoteAddress: hostname = "", remotePort: port = 0 } = request.socket;
          upgrades.handleUpgrade(request, socket, head, (it: WebSocket) => {
            accept(carrierOf(it), { hostname, port });
          });
        });
        await once(server.listen(port, hostname), "listening");
        scope.own({
          async [Symbol.asyncDispose]() {
            server.close().closeAllConnections();
            await once(server, "close");
          },
        });
        return (server.address() as AddressInfo).port;
      },
    }),
});
export default plugin;
