/**
 * The configuration of the `swim` plugin: addresses, keys, seeds, and protocol settings that
 * override a preset.
 */
import type { SwimConfig } from "@mycnet/protocols/swim";
import { z } from "zod";
import {
  boundedInt,
  duration,
  nonEmptyString,
  requiredDuration,
  stringUpTo,
} from "../../../../core/mod.ts";
import { parseKey } from "./key_text.ts";

const address = stringUpTo(300)
  .regex(/^(\[[0-9a-fA-F:.]+\]|[^\s:/[\]]*):\d{1,5}$/, "must be host:port");
const span = requiredDuration({ maxMs: 86_400_000 });

/** The settings of {@linkcode SwimConfig} as a user writes them. Durations have no `Ms` suffix. */
export const tuning = {
  probeInterval: requiredDuration({ minMs: 10, maxMs: 600_000 })
    .describe("Time between probes (the SWIM protocol period)."),
  probeTimeout: requiredDuration({ minMs: 5, maxMs: 600_000 })
    .describe("How long to wait for a direct ack before starting indirect probes."),
  indirectChecks: boundedInt(0, 64).describe(
    "Number of members asked to probe indirectly when a direct probe fails.",
  ),
  streamFallback: z.boolean().describe("Fall back to a TCP probe when the UDP probe fails."),
  streamTimeout: span.describe("Timeout for a whole TCP exchange, including connecting."),
  awarenessMax: boundedInt(1, 64).describe(
    "Maximum factor by which poor local health (Lifeguard) lengthens the probe interval.",
  ),
  suspicionMult: boundedInt(1, 100).describe(
    "Multiplier for the minimum suspicion timeout: suspicionMult * log10(members) * " +
      "probeInterval.",
  ),
  suspicionMin: span.describe("Lower bound on the minimum suspicion timeout."),
  suspicionMaxMult: boundedInt(1, 100).describe(
    "Maximum suspicion timeout, as a multiple of the minimum.",
  ),
  smallMembers: boundedInt(0, 100_000).describe(
    "Clusters with up to this many members use smallSuspicionMax. 0 disables this.",
  ),
  smallSuspicionMax: span.describe(
    "Maximum suspicion timeout in a small cluster (see smallMembers).",
  ),
  suspicionConfirmations: boundedInt(0, 64)
    .describe("Number of confirmations that reduce a suspicion timeout to its minimum."),
  tellSuspects: z.boolean().describe(
    "Notify a suspected member when pinging it, so that it can refute sooner (Lifeguard's " +
      "buddy system).",
  ),
  gossipInterval: requiredDuration({ minMs: 10, maxMs: 600_000 })
    .describe("Time between gossip rounds."),
  gossipNodes: boundedInt(1, 64).describe("Number of members to gossip to in each round."),
  gossipToTheDead: span.describe("How long a dead member is kept and still receives gossip."),
  retransmitMult: boundedInt(1, 100).describe(
    "Multiplier for retransmissions: a gossip message is sent retransmitMult * log10(members) " +
      "times.",
  ),
  pushPullInterval: span.describe("Time between full state syncs (push/pull). 0 disables them."),
  deadNodeReclaim: span.describe(
    "Time after which a dead member's name can be reclaimed from a different address.",
  ),
  packetBytes: boundedInt(512, 65_507).describe("Maximum size of an outgoing packet, in bytes."),
  compressPackets: z.boolean().describe("Compress packets when that makes them smaller."),
  compressStreams: z.boolean().describe("Compress streams when that makes them smaller."),
  checksums: z.boolean().describe("Add a checksum to packets."),
  acceptPlaintext: z.boolean()
    .describe(
      "Accept unencrypted gossip even though a key is set. Use only while enabling encryption " +
        "on a running cluster.",
    ),
  sendPlaintext: z.boolean()
    .describe(
      "Send unencrypted gossip even though a key is set. Use only while enabling encryption on " +
        "a running cluster.",
    ),
  checkAckSource: z.boolean().describe("Accept an ack only from the address that was probed."),
  pause: span.describe(
    "A timer that fires this late means that the process was paused. The pause does not count " +
      "against other members.",
  ),
  lag: span.describe("Event loop lag at or above which the local health score worsens."),
  falseAlarmPeriods: boundedInt(0, 100).describe(
    "Maximum probe intervals by which probes wait longer after several members have refuted " +
      "suspicions. Above smallMembers, suspicions last longer too, and a lagging node gossips " +
      "less. 0 disables all of this.",
  ),
  deafPeriods: boundedInt(0, 10_000).describe(
    "Number of probe intervals without any message after which this node considers itself " +
      "isolated. 0 disables this.",
  ),
  maxMembers: boundedInt(2, 1_000_000).describe("Maximum number of known members."),
  maxRelaysPerSecond: boundedInt(1, 1_000_000).describe(
    "Maximum packets per second sent at the request of other nodes (indirect pings, and acks " +
      "to non-members).",
  ),
  maxStreams: boundedInt(1, 65_536).describe("Maximum concurrent inbound TCP exchanges."),
  maxStreamBytes: boundedInt(65_536, 1024 * 1024 * 1024).describe(
    "Maximum size of the state accepted over TCP, in bytes.",
  ),
} satisfies { [Name in keyof SwimConfig as WithoutUnit<Name>]?: z.ZodType<SwimConfig[Name]> };

type WithoutUnit<Name> = Name extends `${infer Bare}Ms` ? Bare : Name;

/** The schema of the plugin's configuration. */
export const swimConfig = z.strictObject({
  bindAddress: address.optional().describe(
    "The UDP and TCP address for gossip. Port 0 picks a free port. Default: node.bindAddress " +
      "with 946 added to the port.",
  ),
  advertiseAddress: address.optional().describe(
    "The gossip address advertised to other members. Port 0 means the bound port. Default: " +
      "the host of node.advertiseAddress, otherwise the bound address.",
  ),
  interop: z.enum(["serf", "memberlist"]).default("serf").describe(
    "Which other programs can be members: Serf agents, or programs built on plain memberlist. All nodes must use the same value.",
  ),
  preset: z.enum(["default", "lan", "wan", "local"]).default("default")
    .describe("The preset that supplies the defaults of the protocol settings."),
  join: z.array(address).max(256).default([])
    .describe("Gossip addresses of members to join. They are retried until one responds."),
  joinDiscovered: z.boolean().default(true).describe(
    "Also join linked peers (at the gossip address in their handshake) and discovered nodes " +
      "(at the `gossip` address in their metadata). If neither is given, the port is that of " +
      "this bindAddress, or else the node's link port plus 946.",
  ),
  rejoin: z.boolean().default(false).describe(
    "Rejoin previously known members even after a graceful leave. The join and " +
      "joinDiscovered options apply regardless.",
  ),
  tags: z.record(nonEmptyString(63), stringUpTo(255)).default({})
    .describe("Serf tags of this node, in addition to those that the runtime sets."),
  encryptKey: z.string()
    .refine((it) => parseKey(it) !== undefined, "must be 16, 24 or 32 bytes in base64")
    .optional()
    .describe("The gossip encryption key. Prefer the keyring file (keyringPath)."),
  keyringPath: nonEmptyString().optional()
    .describe("Path of the gossip keyring file. Default: gossip.keyring in the state folder."),
  insecure: z.boolean().default(false)
    .describe("Disable gossip encryption. Anyone who can reach the port can take part."),
  leaveTimeout: duration("5s", { maxMs: 600_000 })
    .describe("Timeout for the graceful leave when the node stops."),
  reconnectInterval: duration("30s", { minMs: 100, maxMs: 86_400_000 })
    .describe("Time between attempts to reconnect to failed members and seeds."),
  reconnectTimeout: duration("24h", { maxMs: 365 * 86_400_000 })
    .describe("How long a failed member is listed before it is reaped."),
  tombstoneTimeout: duration("24h", { maxMs: 365 * 86_400_000 })
    .describe("How long a member that left is listed before it is reaped."),
  ...tuning,
}).partial(
  Object.fromEntries(Object.keys(tuning).map((key) => [key, true])) as {
    [K in keyof typeof tuning]: true;
  },
).superRefine(({ encryptKey, keyringPath, insecure }, context) => {
  const issue = (path: string, message: string) =>
    context.addIssue({ code: "custom", path: [path], message });
  if (encryptKey !== undefined && keyringPath !== undefined) {
    issue("encryptKey", "cannot be combined with keyringPath; set only one");
  }
  if (insecure && (encryptKey !== undefined || keyringPath !== undefined)) {
    issue("insecure", "cannot be combined with a gossip key; remove one of them");
  }
});

/** The parsed configuration. Durations are in ms. */
export type SwimPluginConfig = z.output<typeof swimConfig>;
