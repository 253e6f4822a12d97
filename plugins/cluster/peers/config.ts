/** The configuration and the dependencies of the peers plugin. */
import { defaultHealthLimits, type HealthLimits } from "@mycnet/protocols/health";
import type { NodeDescription } from "@mycnet/protocols/identity";
import type { LinkLimits } from "@mycnet/protocols/link";
import type { Removals } from "@mycnet/protocols/removals";
import type { LinkCapabilities, ProfileOverrides } from "@mycnet/protocols/negotiation";
import { z } from "zod";
import {
  type Authenticator,
  boundedInt,
  boundedNumber,
  type Connection,
  duration,
  type Host,
  type Identity,
  type NetworkFault,
  type NodeState,
  type Policy,
  requiredDuration,
  type Transport,
} from "../../../core/mod.ts";
import type { LastName } from "../../shared/certificates/last_names.ts";
import type { RenewalCheck } from "../../shared/certificates/renewed.ts";
import type { Batch } from "./links/writer.ts";
import { pathsConfig } from "./paths/config.ts";
import type { LocalAddress } from "./address_advertiser.ts";

/** At this level, a silent node is wrongly suspected once in 10^8 times. */
const defaultPhiThreshold = 8;

const defaultIntervalMs = 1000;
const defaultDormantIntervalMs = 5000;

const kib = 1024;

/** The schema of `mycnet.plugins.peers`. An empty object gives the defaults. */
export const peersConfig = z.strictObject({
  insecure: z.boolean().default(false)
    .describe(
      "Allows links over transport plugins that do not both encrypt and authenticate. Anyone " +
        "who can reach such a transport can act as any node.",
    ),
  idleTimeout: duration("5m", { minMs: 1 })
    .describe(
      "The dialling side closes a link after this long without messages, unless it is a " +
        "persistent link.",
    ),
  drainTimeout: duration("5s")
    .describe(
      "How long to wait for in-flight exchanges when a node leaves or is disconnected. Does " +
        "not apply to a link that is only being replaced.",
    ),
  backoff: z.strictObject({
    initial: duration("100ms", { minMs: 1 })
      .describe("Delay after the first failed dial."),
    factor: boundedNumber(1, 10).default(1.5)
      .describe("Factor by which the delay grows after each failed dial."),
    cap: duration("5s", { minMs: 1 })
      .describe("Maximum delay between dials."),
  }).prefault({ initial: undefined, cap: undefined }),
  dialAttempts: boundedInt(1, 100).default(3)
    .describe(
      "Number of passes over a node's addresses before an on-demand dial fails. Persistent " +
        "seeds are retried indefinitely.",
    ),
  linksPerPeer: boundedInt(1, 64).default(4)
    .transform((it) => Math.min(it, 63)) // The last of the 64 slots is for private links.
    .describe(
      "Maximum links per peer, plus one while a link is being replaced. Replaced links that " +
        "are still draining do not count. 64 is treated as 63.",
    ),
  pool: z.strictObject({
    warm: boundedInt(1, 64).default(1)
      .describe(
        "Number of links opened to a peer as soon as it is connected. More links save a " +
          "handshake on the first burst, but use memory at both ends.",
      ),
    idleTimeout: duration("30s", { minMs: 1 })
      .describe("Links beyond `warm` are closed after being idle for this long."),
    maxAge: duration(0)
      .describe(
        "A link is replaced at this age, with up to 20% jitter (earlier). 0 disables " +
          "replacement.",
      ),
  }).prefault({ idleTimeout: undefined, maxAge: undefined }),
  paths: pathsConfig.prefault({
    checkInterval: undefined,
    recoveryTime: undefined,
    idleTimeout: undefined,
    latencyInterval: undefined,
    bandwidthInterval: undefined,
    lossInterval: undefined,
    optimizeInterval: undefined,
  }),
  compression: z.strictObject({
    enabled: z.boolean().default(true)
      .describe("Set to false to disable compression to and from this node."),
    threshold: boundedInt(64, 2 ** 31 - 1).default(1024)
      .describe("Minimum body size to compress, in bytes."),
  }).prefault({}),
  link: z.strictObject({
    maxStreams: boundedInt(1, 65_536).optional()
      .describe(
        "Maximum concurrent streams that each side may open on a link. Default: four fifths of " +
          "`maxExchanges`, which leaves the rest for calls.",
      ),
    maxExchanges: boundedInt(1, 1_000_000).default(20_480)
      .describe("Maximum in-flight requests that each side may open on a link, including streams."),
    streamWindowBytes: boundedInt(1024, 2 ** 30).default(256 * kib)
      .describe(
        "Flow control window per stream, in bytes. A larger window is faster on high-latency " +
          "links, but a slow reader uses more memory.",
      ),
    highWaterBytes: boundedInt(1024, 2 ** 30).default(1024 * kib)
      .describe(
        "Number of queued bytes at which senders wait (backpressure). Messages and streams " +
          "wait at an eighth of this in their own priority.",
      ),
    maxOutputBytes: boundedInt(64 * kib, 2 ** 31).default(40 * 1024 * kib)
      .describe(
        "Number of queued bytes at which a peer that is not reading is disconnected. At " +
          "least two maximum-size frames plus `highWaterBytes`.",
      ),
    maxFrameBytes: boundedInt(64 * kib, 256 * 1024 * kib).default(16 * 1024 * kib)
      .describe("Maximum message size, in bytes."),
    batch: z.strictObject({
      maxBytes: boundedInt(kib, 256 * kib).default(64 * kib)
        .describe(
          "Maximum bytes per write, 1 KiB to 256 KiB. An urgent message waits behind at most " +
            "this much data.",
        ),
      delay: duration(0, { maxMs: 1000 })
        .describe(
          "How long a non-critical message waits to be batched. 0 waits until the end of the " +
            "event loop turn. A longer delay saves writes at low message rates, but adds that " +
            "much latency.",
        ),
    }).prefault({ delay: undefined }),
  }).prefault({}),
  uplinks: z.strictObject({
    count: boundedInt(0, 16).default(3)
      .describe(
        "Number of nodes that a hyphae (client node) stays linked to, including seeds. Other " +
          "nodes keep as many links while all their seeds are unreachable.",
      ),
    required: z.boolean().default(false).describe(
      "Fail to start with no_connections_established if no node responds within " +
        "node.connectionTimeout. By default the node starts and keeps trying.",
    ),
  }).prefault({}),
  maxPeers: boundedInt(1, 1_000_000).default(10_000)
    .describe("Maximum number of peers remembered. The least recently seen is evicted first."),
  maxHandshakes: boundedInt(1, 65_536).default(256)
    .describe(
      "Maximum concurrent inbound handshakes, and the same number of outbound dials. Above " +
        "this limit, the slowest are dropped.",
    ),
  maxHints: boundedInt(1, 1_000_000).default(10_000)
    .describe(
      "Maximum address hints per discovery source. The total for all sources is twice this.",
    ),
  maxKept: boundedInt(0, 10_000).default(128)
    .describe(
      "Maximum number of nodes with a persistent link. Further nodes are dialled on demand.",
    ),
  healthCheck: z.strictObject({
    interval: duration("1s", { minMs: 10 })
      .describe("Time between pings on an idle link, until it is dormant."),
    dormantInterval: requiredDuration({ minMs: 10 }).optional()
      .describe(
        "A link is dormant after ten intervals without application traffic. It then pings only " +
          "after receiving nothing for this long, or for `interval` while a request is open. " +
          "Default: 5s; if `interval` is changed, links are not dormant.",
      ),
    activeInterval: duration("100ms", { minMs: 10 })
      .describe("Time between pings on a link that carries application traffic."),
    timeout: duration("500ms", { minMs: 10 })
      .describe("How long to wait after a ping before it counts as missed."),
    failureThreshold: boundedInt(1, 100).default(defaultHealthLimits.failureThreshold)
      .describe(
        "Number of consecutive missed pings after which a link gets no new traffic. The link " +
          "is closed only after ten times as long (15 s), because the node may just be busy.",
      ),
    maxLatency: duration(defaultHealthLimits.maxLatencyMs, { minMs: 1 })
      .describe(
        "A node is degraded if its ping latency exceeds that of the fastest node by this much.",
      ),
    maxLoss: boundedNumber(0, 1).default(defaultHealthLimits.maxLoss)
      .describe(
        "Fraction of the last 100 pings that may be lost before the node is degraded.",
      ),
    phiThreshold: boundedNumber(1, 100).default(defaultPhiThreshold)
      .describe(
        "Phi accrual suspicion level at which a node without a link is unhealthy and gets no " +
          "calls. At level n, a live node is wrongly suspected once in 10^n times.",
      ),
  }).prefault({
    interval: undefined,
    activeInterval: undefined,
    timeout: undefined,
    maxLatency: undefined,
  }),
});

/** The parsed configuration, with durations in ms. */
export type PeersConfig = z.output<typeof peersConfig>;
/** The settings of the link pool to each peer. */
export type PoolConfig = PeersConfig["pool"];

/** The thresholds of a peer's health. */
export interface PeerHealthLimits extends HealthLimits {
  readonly phiThreshold: number;
  /** The time between checks of an idle link that is not dormant, in ms. */
  readonly intervalMs: number;
}

/** Returns the health thresholds as getters, so that they follow configuration reloads. */
export function healthLimits(config: PeersConfig): PeerHealthLimits {
  return {
    get phiThreshold() {
      return config.healthCheck.phiThreshold;
    },
    get intervalMs() {
      return config.healthCheck.interval;
    },
    get maxLatencyMs() {
      return config.healthCheck.maxLatency;
    },
    get maxLoss() {
      return config.healthCheck.maxLoss;
    },
    get failureThreshold() {
      return config.healthCheck.failureThreshold;
    },
  };
}

/** The limits of one link. */
export interface LinkBounds {
  readonly limits: Partial<LinkLimits>;
  /** The write batching settings. */
  readonly batch: Batch;
}

/** Derives a link's limits from the configuration. */
export function linkBounds(
  { compression, drainTimeout, healthCheck, link }: PeersConfig,
  handshakeTimeoutMs: number,
): LinkBounds {
  const limits = {
    handshakeTimeoutMs,
    drainTimeoutMs: drainTimeout,
    pingIntervalMs: healthCheck.interval,
    dormantPingIntervalMs: healthCheck.dormantInterval ??
      (healthCheck.interval === defaultIntervalMs ? defaultDormantIntervalMs : 0),
    activePingIntervalMs: healthCheck.activeInterval,
    pingTimeoutMs: healthCheck.timeout,
    failureThreshold: healthCheck.failureThreshold,
    maxStreams: link.maxStreams ?? Math.ceil(link.maxExchanges * 4 / 5),
    maxExchanges: link.maxExchanges,
    streamWindowBytes: link.streamWindowBytes,
    outputHighWaterBytes: link.highWaterBytes,
    maxOutputBytes: link.maxOutputBytes,
    maxFrameBytes: link.maxFrameBytes,
    sliceBytes: link.batch.maxBytes,
    compressionThresholdBytes: compression.threshold,
  };
  return { limits, batch: { maxBytes: link.batch.maxBytes, delayMs: link.batch.delay } };
}

/** The dependencies of `NodePeers`. */
export interface NodePeersSetup {
  readonly host: Host;
  readonly self: NodeDescription;
  readonly config: PeersConfig;
  readonly capabilities: LinkCapabilities;
  readonly profiles: ProfileOverrides;
  /** Decides which messages other nodes may send. */
  readonly policy: Policy;
  /** Signs the messages of links with encryption `high`. Absent: such links are refused. */
  readonly identity?: Identity;
  /** Nodes that were removed from the cluster. Default: none. */
  readonly removals?: Removals;
  /** They tell a removed node from a later one with its id. Default: none. */
  readonly lastNames?: Iterable<LastName>;
  /** The maximum number of links in total. */
  readonly maxConnections: number;
  /** The timeout for connecting, and separately for the handshake. */
  readonly connectionTimeoutMs: number;
  /** Custom authenticators that decide which nodes may link. Default: none. */
  authenticators?(): Iterable<Authenticator>;
  /** See `renewalChecks`. */
  readonly renewalChecks?: Iterable<RenewalCheck>;
  /** Returns why a connection is too insecure for a link. Default: all are accepted. */
  insecurity?(connection: Connection): string | undefined;
  /** Injected network faults. Default: none. */
  faults?(): Iterable<NetworkFault>;
  /** The running transports. */
  transports(): Iterable<Transport>;
  /**
   * Called when peers know of a later incarnation of this node, so that it can raise its
   * generation.
   */
  surpass?(generation: number): void;
  /** This machine's current addresses. Default: only those that the transports are bound to. */
  interfaces?(): readonly LocalAddress[];
  /** A node's state according to membership. Default: only links are used. */
  stateOf?(id: string): NodeState | undefined;
  /** True if membership knows that a node, which may be this one, can only dial out. */
  dialsOut?(id: string): boolean;
  /** True while this node hosts shards. */
  hostsData?(): boolean;
  /** True if the node runs a coordination plugin. */
  hasCoordination?(): boolean;
  /** True while the node drains, as it does before it stops. */
  isDraining?(): boolean;
  /** The phi accrual suspicion level of a node according to gossip, if known. */
  phi?(id: string): number | undefined;
  /** Called when every attempt to dial a node has failed. */
  doubt?(id: string): void;
  /** This node's gossip address as `host:port`, if it gossips. */
  gossip?(): string | undefined;
}
