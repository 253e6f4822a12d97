/**
 * The transport `quic`: one QUIC connection per peer address, and one stream per link.
 *
 * Deno's QUIC has no client certificates and does not show the server's. So TLS only encrypts and
 * pins the listener (quic/certificate.ts), and both nodes prove their identity at the start of each
 * stream (quic/handshake.ts). As with `tls`, a rejected peer still gets a connection, on which the
 * link sends the reason.
 */
import { z } from "zod";
import {
  advertiseField,
  announcedAddress,
  bindField,
  bindingOf,
  definePlugin,
  duration,
  identity,
  MycnetError,
  parseHostPort,
  type Plugin,
  requiredDuration,
  requireDeno,
  settings,
  type Transport,
  transport,
} from "../../core/mod.ts";
import { resolveHostPort } from "../shared/network/dialling.ts";
import { AcceptQueue, asListenError } from "../shared/network/listening.ts";
import type { QuicContext } from "./quic/connection.ts";
import { QuicDialer } from "./quic/dialer.ts";
import { parseKeys } from "./quic/handshake.ts";
import { QuicListener } from "./quic/listener.ts";
import { ListeningSocket } from "./quic/socket.ts";

const config = z.strictObject({
  bindAddress: bindField().optional().describe(
    "The UDP host:port to listen on. Port 0 picks a free port. Default: node.bindAddress.",
  ),
  advertiseAddress: advertiseField().optional().describe(
    "The host:port advertised to other nodes. Default: node.advertiseAddress, otherwise the " +
      "listen address.",
  ),
  handshakeTimeout: requiredDuration({ minMs: 1 }).optional().describe(
    "How long a peer may take to authenticate. Default: node.connectionTimeout.",
  ),
  idleTimeout: duration("30s", { minMs: 100 }).describe(
    "How long a QUIC connection without links stays open.",
  ),
  tailLossProbes: z.boolean().default(true).describe(
    "Send up to three tiny packets after an unanswered write, so that a lost packet is repeated " +
      "after a few ms instead of 25 ms or more.",
  ),
  closeTimeout: duration("2s").describe("How long close() waits to flush the remaining data."),
});

/** The QUIC transport plugin. */
const quicTransport: Plugin<Transport> = definePlugin({
  name: "quic",
  summary: "Links over QUIC, mutually authenticated with node certificates.",
  provides: transport,
  needs: { settings, identity },
  config: config.meta({
    "x-remote": [
      "bindAddress",
      "advertiseAddress",
      "handshakeTimeout",
      "idleTimeout",
      "closeTimeout",
      "tailLossProbes",
    ],
  }),
  permissions: () => ({ net: true }),
  async setup({ id, config, needs: { settings, identity }, host, own }): Promise<Transport> {
    requireDeno("QUIC");
    if (typeof Deno.QuicEndpoint !== "function") {
      throw new MycnetError(
        "config_invalid",
        'quic requires Deno\'s unstable network API: add "net" to "unstable" in deno.json, or ' +
          "pass --unstable-net to `deno run` or `deno compile`",
      );
    }
    if (identity.credentials === undefined) {
      throw new MycnetError(
        "identity_missing",
        "quic requires a certificate, but identity.insecure is set: remove that option and run " +
          "`mycnet init`, or disable quic",
      );
    }
    let keys = parseKeys(identity.credentials);
    own(identity.onCredentials((credentials) => void (keys = parseKeys(credentials))));
    const context: QuicContext = {
      id,
      host,
      keys: () => keys,
      get handshakeTimeoutMs() {
        return config.handshakeTimeout ?? settings.connectionTimeoutMs;
      },
      closeTimeoutMs: config.closeTimeout,
      tailLossProbes: config.tailLossProbes,
      idleTimeoutMs: config.idleTimeout,
    };
    const queue = own(new AcceptQueue(host));
    const bindAddress = bindingOf(config, settings)?.bind;
    const listener = bindAddress === undefined
      ? undefined
      : own(await listen(context, bindAddress, queue));
    const dialer = own(new QuicDialer(context));
    return {
      id,
      scheme: "quic",
      bound: listener?.bound,
      get addresses() {
        if (listener === undefined) return [];
        const advertise = bindingOf(config, settings)?.advertise;
        return [`quic://${announcedAddress({ bound: listener.bound, advertise })}`];
      },
      dial: (address, options) => dialer.dial(address, options),
      resolve: (address, options) => resolveHostPort(address, { host, ...options }),
      accept: (handler) => queue.accept(handler),
    };
  },
});
export default quicTransport;

async function listen(
  context: QuicContext,
  bindAddress: string,
  queue: AcceptQueue,
): Promise<QuicListener> {
  const bind = parseHostPort(bindAddress, "bindAddress");
  const socket = await ListeningSocket.bind(bind).catch((error) => {
    throw asListenError(error, `${bindAddress} (UDP)`);
  });
  return new QuicListener(context, socket, bind.host, queue);
}
