/**
 * The `swim` plugin: cluster membership and failure detection by gossip.
 *
 * All decisions are made by pure state machines: protocols/swim and, above it, protocols/serf. This
 * plugin supplies their port, timer, cipher and storage, and connects them to the rest of the node.
 * The main files in swim/:
 *
 * - driver.ts feeds packets, streams and time to the machines.
 * - gossip.ts implements the membership contract.
 * - member_view.ts combines gossip with what links show.
 * - dial_back.ts keeps a node that can only dial out away from gossip.
 * - joiner.ts finds other members through seeds, discovery and links.
 * - non_gossipers.ts finds the linked nodes that have turned gossip off.
 * - members.ts passes members to the peers plugin as hints.
 * - memory.ts persists state across restarts.
 * - advertised_address.ts determines the bound and the advertised address.
 * - tags.ts describes this node in Serf tags.
 *
 * Gossip is encrypted with the cluster's key, and does not start without one unless `insecure` is
 * set. A hyphae has no such key, so it does not gossip and knows other nodes only through links. A
 * stopping node leaves gracefully, within a timeout. A restart of only the plugin, after a
 * configuration change, does not leave and goes unnoticed.
 */
import {
  clientMembership,
  definePlugin,
  type Membership,
  membership,
  type Plugin,
} from "../../../core/mod.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { swimConfig } from "./swim/config.ts";
import { needs } from "./swim/needs.ts";

const memberModule = lazyModule(() => import("./swim/member.ts"));

/** The SWIM membership plugin. */
const plugin: Plugin<Membership> = definePlugin({
  name: "swim",
  summary: "Gossip membership: SWIM with Lifeguard, wire-compatible with memberlist and Serf.",
  provides: membership,
  needs,
  config: swimConfig.meta({
    "x-remote": [
      "bindAddress",
      "advertiseAddress",
      "interop",
      "preset",
      "join",
      "joinDiscovered",
      "rejoin",
      "tags",
      "leaveTimeout",
      "reconnectInterval",
      "reconnectTimeout",
      "tombstoneTimeout",
      "probeInterval",
      "probeTimeout",
      "indirectChecks",
      "streamFallback",
      "streamTimeout",
      "awarenessMax",
      "suspicionMult",
      "suspicionMin",
      "suspicionMaxMult",
      "smallMembers",
      "smallSuspicionMax",
      "suspicionConfirmations",
      "tellSuspects",
      "gossipInterval",
      "gossipNodes",
      "gossipToTheDead",
      "retransmitMult",
      "pushPullInterval",
      "deadNodeReclaim",
      "packetBytes",
      "compressPackets",
      "compressStreams",
      "checksums",
      "pause",
      "lag",
      "deafPeriods",
      "falseAlarmPeriods",
      "maxMembers",
      "maxRelaysPerSecond",
      "maxStreams",
      "maxStreamBytes",
    ],
  }),
  permissions: ({ keyringPath }) => ({
    net: true,
    ...(keyringPath === undefined ? {} : { read: [keyringPath], write: [keyringPath] }),
  }),
  async setup(scope) {
    if (scope.needs.settings.type === "hyphae") return clientMembership;
    return await (await memberModule()).startMember(scope);
  },
});
export default plugin;
