/**
 * The settings of the SWIM machine, with their units, defaults, trade-offs and sources.
 *
 * Sources: "memberlist" is HashiCorp's implementation, "Lifeguard" the paper by Dadgar, Phillips
 * and Currey (2017), and "SWIM" the paper by Das, Gupta and Motivala (2002).
 */

/** The settings of a SWIM machine. All are required; start from a preset. */
export interface SwimConfig {
  /**
   * The probe interval (SWIM's protocol period), in ms, multiplied by the local health score + 1.
   * Shorter detects failures sooner and sends more packets. Default 1000.
   */
  readonly probeIntervalMs: number;
  /**
   * The timeout of a direct probe before indirect probes start, in ms. Should exceed the 99th
   * percentile round-trip time. Default 500.
   */
  readonly probeTimeoutMs: number;
  /**
   * Members asked for an indirect probe when a direct probe fails. More tolerate more packet loss;
   * each costs four packets. Default 3 (k in SWIM section 3.1).
   */
  readonly indirectChecks: number;
  /**
   * Also probe over TCP when a direct probe fails, so that UDP loss alone marks no member dead.
   * Default true (memberlist).
   */
  readonly streamFallback: boolean;
  /** The timeout for a stream to connect and finish, in ms. Default 10,000 (memberlist). */
  readonly streamTimeoutMs: number;
  /**
   * The exclusive upper bound of the local health score, which scales the probe interval: 8 means
   * at most 8 intervals. Default 8 (Lifeguard's S).
   */
  readonly awarenessMax: number;
  /**
   * The minimum suspicion timeout is this times log10(n) periods. Larger gives a suspect more time
   * to refute but delays detection. Default 4 (memberlist; Lifeguard's alpha is 5).
   */
  readonly suspicionMult: number;
  /** The floor of the minimum suspicion timeout, in ms. Default 1000. */
  readonly suspicionMinMs: number;
  /**
   * The maximum suspicion timeout, which applies without confirmations, is this times the minimum.
   * Larger protects against false suspicions from unhealthy members. Default 6 (memberlist,
   * Lifeguard's beta).
   */
  readonly suspicionMaxMult: number;
  /**
   * Clusters up to this size use `smallSuspicionMaxMs` as the maximum suspicion timeout. 0 disables
   * this. Default 32.
   */
  readonly smallMembers: number;
  /**
   * The maximum suspicion timeout in a small cluster, in ms, unless the minimum is longer. Default
   * 5000.
   */
  readonly smallSuspicionMaxMs: number;
  /**
   * Independent confirmations that reduce the suspicion timeout from its maximum to its minimum.
   * Default 3 (Lifeguard's K).
   */
  readonly suspicionConfirmations: number;
  /**
   * Piggyback the suspicion on pings to a suspect, so that it can refute immediately. Costs a few
   * bytes and reduces false positives. Default true (Lifeguard section 4.3, the buddy system).
   */
  readonly tellSuspects: boolean;
  /**
   * The gossip interval, in ms. Nothing is sent while no broadcasts are queued. Shorter converges
   * faster, with smaller packets. Default 200 (memberlist).
   */
  readonly gossipIntervalMs: number;
  /** The gossip fanout: members contacted per round. Default 3. */
  readonly gossipNodes: number;
  /**
   * How long a dead member is kept and still receives gossip, so that it can refute, in ms. Default
   * 30,000 (memberlist).
   */
  readonly gossipToTheDeadMs: number;
  /**
   * Each member sends a broadcast this times ceil(log10(n + 1)) times. Larger is more reliable and
   * costs more bandwidth. Default 4 (memberlist).
   */
  readonly retransmitMult: number;
  /**
   * The interval of push/pull anti-entropy with a random member, in ms. Above 32 members it is
   * multiplied by ceil(log2(n / 32)) + 1. 0 disables it. Default 30,000 (memberlist).
   */
  readonly pushPullIntervalMs: number;
  /**
   * Time after which another address can reclaim a dead member's name, in ms. A newer run of the
   * same node can reclaim it immediately, and so can a member that left. 0 means never. Default 0
   * (memberlist).
   */
  readonly deadNodeReclaimMs: number;
  /** The maximum packet size, in bytes. Keep it below the path MTU. Default 1400 (memberlist). */
  readonly packetBytes: number;
  /** Compress packets where that makes them smaller: less bandwidth, more CPU. Default false; memberlist does. */
  readonly compressPackets: boolean;
  /** Compress streams where that makes them smaller. Default true (memberlist). */
  readonly compressStreams: boolean;
  /** Add a CRC to packets for members that understand it. Default true (memberlist). */
  readonly checksums: boolean;
  /**
   * Accept unencrypted packets and streams despite a key. Use only while enabling encryption on a
   * running cluster. Default false.
   */
  readonly acceptPlaintext: boolean;
  /**
   * Send unencrypted despite a key. Use only while enabling encryption on a running cluster.
   * Default false.
   */
  readonly sendPlaintext: boolean;
  /** Accept acks only from the probed member's address. Set to false behind NAT. Default true. */
  readonly checkAckSource: boolean;
  /**
   * A timer this late, in ms, means that this process was paused. Acks missed during the pause do
   * not count as failures. Default 250.
   */
  readonly pauseMs: number;
  /**
   * Event loop lag that worsens the local health score, in ms. Default 250, half the probe timeout.
   */
  readonly lagMs: number;
  /**
   * After this many probe intervals without any traffic, a member assumes that it is partitioned
   * and pauses its suspicion timers, for at most the maximum suspicion timeout. Larger causes more
   * false positives; smaller delays detection in a quiet cluster. 0 disables this. Default 2.
   */
  readonly deafPeriods: number;
  /**
   * The most probe intervals by which a probe waits longer after several members have refuted
   * suspicions, as in an overloaded cluster. Above `smallMembers`, suspicions last longer too, and
   * a lagging member gossips less. 0 disables all of this. Default 7; 0 in memberlist's presets.
   */
  readonly falseAlarmPeriods?: number;
  /** Maximum known members, including this node; more are rejected. Default 65,536. */
  readonly maxMembers: number;
  /**
   * Maximum packets per second sent on request: acks to non-members, and indirect probes. Default
   * 512.
   */
  readonly maxRelaysPerSecond: number;
  /** Maximum concurrent inbound push/pulls. Default 128 (memberlist). */
  readonly maxStreams: number;
  /**
   * The maximum state or message size over a stream, in bytes, before and after decompression.
   * Default 20 MiB (memberlist).
   */
  readonly maxStreamBytes: number;
}

/** The defaults: fast detection in small clusters, and memberlist's bounds in large ones. */
const defaults: SwimConfig = Object.freeze({
  probeIntervalMs: 1000,
  probeTimeoutMs: 500,
  indirectChecks: 3,
  streamFallback: true,
  streamTimeoutMs: 10_000,
  awarenessMax: 8,
  suspicionMult: 4,
  suspicionMinMs: 1000,
  suspicionMaxMult: 6,
  smallMembers: 32,
  smallSuspicionMaxMs: 5000,
  suspicionConfirmations: 3,
  tellSuspects: true,
  gossipIntervalMs: 200,
  gossipNodes: 3,
  gossipToTheDeadMs: 30_000,
  retransmitMult: 4,
  pushPullIntervalMs: 30_000,
  deadNodeReclaimMs: 0,
  packetBytes: 1400,
  compressPackets: false,
  compressStreams: true,
  checksums: true,
  acceptPlaintext: false,
  sendPlaintext: false,
  checkAckSource: true,
  pauseMs: 250,
  lagMs: 250,
  deafPeriods: 2,
  falseAlarmPeriods: 7,
  maxMembers: 65_536,
  maxRelaysPerSecond: 512,
  maxStreams: 128,
  maxStreamBytes: 20 * 1024 * 1024,
});

/**
 * memberlist's LAN bounds: a suspicion lasts 4 to 24 s with up to ten members, and 8 to 48 s with a
 * hundred.
 */
const lan: SwimConfig = Object.freeze({
  ...defaults,
  suspicionMinMs: 4000,
  smallMembers: 0,
  falseAlarmPeriods: 0,
});

/** memberlist's WAN values: longer intervals and timeouts. */
const wan: SwimConfig = Object.freeze({
  ...lan,
  probeIntervalMs: 5000,
  probeTimeoutMs: 3000,
  streamTimeoutMs: 30_000,
  suspicionMult: 6,
  suspicionMinMs: 30_000,
  suspicionConfirmations: 4,
  gossipIntervalMs: 500,
  gossipNodes: 4,
  gossipToTheDeadMs: 60_000,
  pushPullIntervalMs: 60_000,
  pauseMs: 1500,
  lagMs: 1500,
});

/** memberlist's values for one host: shorter timeouts and fewer packets. */
const local: SwimConfig = Object.freeze({
  ...lan,
  probeTimeoutMs: 200,
  indirectChecks: 1,
  streamTimeoutMs: 1000,
  suspicionMult: 3,
  suspicionMinMs: 3000,
  suspicionConfirmations: 1,
  gossipIntervalMs: 100,
  gossipToTheDeadMs: 15_000,
  retransmitMult: 2,
  pushPullIntervalMs: 15_000,
  pauseMs: 100,
  lagMs: 100,
});

/** The presets by name. */
export const swimPresets: Readonly<Record<"default" | "lan" | "wan" | "local", SwimConfig>> = Object
  .freeze({ default: defaults, lan, wan, local });

// memberlist's formulas for scaling timeouts and counts with the size of the cluster.

/**
 * Returns how often a member sends each broadcast: mult * ceil(log10(n + 1)). SWIM section 4.1
 * proves lambda log n.
 */
export function retransmitLimit(mult: number, members: number): number {
  return mult * Math.ceil(Math.log10(members + 1));
}

/**
 * Returns the minimum suspicion timeout in ms: mult * log10(n) periods, at least the configured
 * floor.
 */
export function suspicionMinMs(config: SwimConfig, members: number): number {
  const periods = config.suspicionMult * Math.log10(Math.max(1, members));
  return Math.max(config.suspicionMinMs, Math.floor(periods * config.probeIntervalMs));
}

/** Returns the maximum suspicion timeout in ms. */
export function suspicionMaxMs(config: SwimConfig, members: number): number {
  const minMs = suspicionMinMs(config, members);
  if (members <= config.smallMembers) return Math.max(minMs, config.smallSuspicionMaxMs);
  return minMs * config.suspicionMaxMult;
}

/**
 * Returns the total suspicion timeout after `confirmations` independent confirmations (Lifeguard
 * section 4.2): max - (max - min) * log(c + 1) / log(k + 1).
 */
export function suspicionMs(
  confirmations: number,
  wanted: number,
  minMs: number,
  maxMs: number,
): number {
  if (wanted < 1) return minMs;
  const fraction = Math.log(confirmations + 1) / Math.log(wanted + 1);
  return Math.max(minMs, Math.floor(maxMs - fraction * (maxMs - minMs)));
}

const unscaledMembers = 32;

/**
 * Returns the push/pull interval in ms. It grows with the cluster, since the full state is
 * exchanged.
 */
export function pushPullMs(intervalMs: number, members: number): number {
  if (members <= unscaledMembers) return intervalMs;
  return intervalMs * (Math.ceil(Math.log2(members) - Math.log2(unscaledMembers)) + 1);
}
