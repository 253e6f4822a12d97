/** What programs/silence.ts is, of Moleculer: TCP transporter, everything else as it comes. */
import { ServiceBroker } from "moleculer";
import { argument, serveCommands } from "./serve.mjs";
import { steady } from "./open_loop_load.js";

const { role, addresses, timeoutMs } = argument;
const broker = new ServiceBroker({
  nodeID: role,
  logger: false,
  transporter: {
    type: "TCP",
    options: {
      udpDiscovery: false,
      urls: Object.entries(addresses).map(([name, address]) => `tcp://${address}/${name}`),
      // In a network namespace the name of the host leads to nobody else.
      useHostname: addresses[role].startsWith("127."),
    },
  },
});
if (role !== "client") broker.createService({ name: "names", actions: { who: () => role } });
await broker.start();
if (role === "client") await broker.waitForServices("names");
const who = () => broker.call("names.who", {}, { timeout: timeoutMs });
await serveCommands({ who, steady: (options) => steady(who, options) });
