// A project's own transport.
import { z } from "zod";
import { definePlugin, identity, secureTransport, settings, transport } from "../../../plugin.ts";

export default definePlugin({
  name: "stream",
  summary: "Links over Deno's TCP streams.",
  provides: transport,
  needs: { settings, identity },
  config: z.strictObject({ bindAddress: z.string().optional() }),
  setup: (scope) =>
    secureTransport(scope, {
      scheme: "stream",
      dial: (address, signal) => Deno.connect({ ...address, signal }),
      listen(address, accept, failed) {
        const listener = scope.own(Deno.listen(address));
        (async () => {
          while (!scope.signal.aborted) {
            await listener.accept().then((socket) => accept(socket, socket.remoteAddr), failed);
          }
        })();
        return listener.addr.port;
      },
    }),
});
