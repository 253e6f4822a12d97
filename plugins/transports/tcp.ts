/**
 * The `tcp` transport: unencrypted and unauthenticated links.
 *
 * It starts only with `insecure: true`. Use `tls` except on trusted machines and for measurements.
 * It listens from its setup on, and inbound connections wait in a bounded queue until they are
 * accepted.
 */
import { z } from "zod";
import {
  advertiseField,
  announcedAddress,
  bindField,
  bindingOf,
  definePlugin,
  duration,
  healthSources,
  type HostPort,
  listenAt,
  parseHostPort,
  type Plugin,
  settings,
  type Transport,
  transport,
} from "../../core/mod.ts";
import { asListenError } from "../shared/network/listening.ts";
import { attempt, resolveHostPort } from "../shared/network/dialling.ts";
import { TcpEndpoint } from "./tcp/endpoint.ts";

const config = z.strictObject({
  insecure: z.literal(true, {
    error: "tcp neither encrypts nor authenticates: set this to true to allow it, or use tls",
  }).describe("Must be true, to confirm that tcp links are unencrypted and unauthenticated."),
  bindAddress: bindField().optional()
    .describe("The host:port to listen on. Port 0 picks a free port. Default: node.bindAddress."),
  advertiseAddress: advertiseField().optional()
    .describe(
      "The host:port advertised to other nodes. Default: node.advertiseAddress, otherwise " +
        "the listen address.",
    ),
  closeTimeout: duration("2s").describe("How long close() waits to flush the remaining data."),
});

/** The TCP transport plugin. */
const tcpTransport: Plugin<Transport> = definePlugin({
  name: "tcp",
  summary: "Unencrypted TCP links between machines that trust each other.",
  provides: transport,
  needs: { settings },
  config: config.meta({ "x-remote": ["bindAddress", "advertiseAddress", "closeTimeout"] }),
  permissions: () => ({ net: true }),
  async setup({ id, config, needs: { settings }, host, own, contribute }): Promise<Transport> {
    let bound: HostPort | undefined;
    const addresses = () => {
      const advertise = bindingOf(config, settings)?.advertise;
      return bound === undefined ? [] : [`tcp://${announcedAddress({ bound, advertise })}`];
    };
    const tcp = own(new TcpEndpoint(id, host, config.closeTimeout, () => addresses().join(" ")));
    contribute(healthSources, () => tcp.reception.health());
    const bindAddress = bindingOf(config, settings)?.bind;
    if (bindAddress !== undefined) {
      const { host: name, port } = parseHostPort(bindAddress, "bindAddress");
      try {
        const listener = await listenAt(name, (hostname) => Deno.listen({ hostname, port }));
        bound = { host: name, port: listener.addr.port };
        tcp.listen(listener);
      } catch (error) {
        throw asListenError(error, bindAddress);
      }
    }
    return {
      id,
      scheme: "tcp",
      bound,
      get addresses() {
        return addresses();
      },
      dial: (to, options) =>
        attempt({ host, address: `tcp://${to}`, ...options }, (it) => tcp.connect(to, it)),
      resolve: (address, options) => resolveHostPort(address, { host, ...options }),
      accept: (handler) => tcp.queue.accept(handler),
    };
  },
});
export default tcpTransport;
