/**
 * The `memory-exchange` plugin: sends memory pages to another node over all available paths.
 *
 * All channels to one node share a bundle of private links (exchange/bundle.ts): a few to each of
 * its addresses and, if the `relay` transport runs, a few through each of several rhizomorphs. A
 * channel (exchange/channel.ts) queues its chunks there, and protocols/pages assigns them to links.
 * At the other end, exchange/receivers.ts applies them and sends receipts. Periodic checks measure
 * each link and list the open channels, so each end notices when the other is gone.
 */
import { shorten } from "@mycnet/protocols/text";
import { decode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import {
  definePlugin,
  live,
  liveConfig,
  type MemoryExchange,
  memoryExchange,
  metricFamilies,
  MycnetError,
  orAborted,
  type PeerLink,
  peers,
  type Plugin,
  textOf,
  transport,
} from "../../core/mod.ts";
import { Bundle } from "./exchange/bundle.ts";
import { Channel } from "./exchange/channel.ts";
import { exchangeConfig } from "./exchange/config.ts";
import { Receivers } from "./exchange/receivers.ts";

/** The memory exchange plugin. */
const plugin: Plugin<MemoryExchange> = definePlugin({
  name: "memory-exchange",
  summary: "Transfers memory pages to another node over direct and relayed paths in parallel.",
  provides: memoryExchange,
  needs: { peers, transports: live(transport) },
  config: exchangeConfig.meta({
    "x-remote": [
      "maxConnectionsPerNode",
      "maxRelays",
      "connectionTimeout",
      "bandwidthMonitorInterval",
      "healthCheckInterval",
      "silenceTimeout",
      "loadBalancing",
      "failureThresholds",
      "recovery",
      "compression",
      "deltaCacheBytes",
    ],
  }),
  setup(scope): MemoryExchange {
    const { host, own, needs: { peers, transports } } = scope;
    const config = liveConfig(scope);
    const bundles = new Map<string, Bundle>();
    const receivers = own(new Receivers(host, config));
    const on = (
      name: keyof typeof messageTypes,
      handle: (link: PeerLink, id: string, body: Uint8Array) => void,
    ) =>
      own(peers.handle(messageTypes[name], {
        message: (link, { route = "" }, body) => handle(link, route, body),
      }));
    on("memory.chunk", (link, id, body) => receivers.handleChunk(link, id, body));
    on("memory.check", (link, _id, body) => receivers.handleCheck(link, body));
    on("memory.receipt", (link, _id, body) => bundles.get(link.peer.id)?.handleReceipt(link, body));
    on("memory.end", ({ peer }, id, body) => {
      const reason = `"${peer.id}" closed the channel: ${shorten(textOf(decode(body)), 500)}`;
      bundles.get(peer.id)?.channels.get(id)?.end(new MycnetError("refused", reason));
      receivers.lose(peer.id, id, reason);
    });
    own({
      [Symbol.dispose]() {
        for (const it of bundles.values()) {
          it.end(new MycnetError("closed", "this node is stopping"));
        }
      },
    });
    scope.contribute(metricFamilies, {
      name: "mycnet_memory_way_bytes_per_second",
      help: "Recent throughput of each path to a backup, in bytes per second.",
      type: "gauge",
      read: () =>
        [...bundles].flatMap(([peer, bundle]) =>
          bundle.paths().map((it) => ({ labels: { peer, way: it.address }, value: it.throughput }))
        ),
    });
    return {
      accept: (node, id, target) => receivers.accept(node, id, target),
      async connect(node, id, signal) {
        scope.signal.throwIfAborted();
        const ended = () => void bundles.delete(node);
        const bundle = bundles.get(node) ??
          new Bundle({ host, config, peers, transports, node, ended });
        bundles.set(node, bundle);
        using failing = new DisposableStack();
        const channel = failing.use(new Channel(host, config, bundle, id));
        await orAborted(bundle.linked(), signal);
        failing.move();
        return channel;
      },
    };
  },
});
export default plugin;
