/**
 * The `sockets` plugin: unencrypted UDP and TCP on one port number.
 *
 * It exists for gossip, which does its own encryption and expects datagrams and streams on the same
 * port. With port 0 the system picks a UDP port, and the bind is retried if that TCP port is in
 * use.
 */
import {
  definePlugin,
  emptyConfig,
  healthSources,
  live,
  networkFault,
  type Plugin,
  type Sockets,
  sockets,
} from "../../core/mod.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import type { SystemPort } from "./sockets/system_port.ts";

const portModule = lazyModule(() => import("./sockets/system_port.ts"));

/** The sockets plugin. */
const plugin: Plugin<Sockets> = definePlugin({
  name: "sockets",
  summary: "UDP and TCP sockets on one port, for protocols that do their own encryption.",
  provides: sockets,
  needs: { faults: live(networkFault) },
  config: emptyConfig,
  permissions: () => ({ net: true }),
  setup({ id, needs: { faults }, host, own, contribute }): Sockets {
    const ports = new Set<SystemPort>();
    contribute(healthSources, () => {
      const reports = [...ports].map((it) => it.tcp.reception.health());
      return reports.find(({ status }) => status !== "healthy") ?? { status: "healthy" };
    });
    own({
      [Symbol.asyncDispose]: async () => {
        await Promise.all([...ports].map((it) => it[Symbol.asyncDispose]()));
      },
    });
    return {
      id,
      bind: async (options) => {
        const { SystemPort } = await portModule();
        const port = await SystemPort.bind(id, host, faults, options, () => ports.delete(port));
        ports.add(port);
        return port;
      },
    };
  },
});
export default plugin;
