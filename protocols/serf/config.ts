/** The settings of the Serf machine. The defaults are Serf's own, where Serf has the setting. */

/** The settings of a Serf machine. All are required; start from {@linkcode serfDefaults}. */
export interface SerfConfig {
  /**
   * How long reconnects to a failed member are attempted before it is reaped, in ms. Default 24 h.
   */
  readonly reconnectTimeoutMs: number;
  /**
   * The tombstone timeout: how long a member that left is kept, so that stale gossip cannot revive
   * it, in ms. Default 24 h.
   */
  readonly tombstoneMs: number;
  /** The interval at which failed and left members are reaped, in ms. Default 15,000. */
  readonly reapIntervalMs: number;
  /**
   * The interval of reconnect attempts, in ms. Attempts are randomized so that the whole cluster
   * tries each failed member about once per interval. Default 30,000.
   */
  readonly reconnectIntervalMs: number;
  /**
   * Addresses of reaped failed members that are still retried, so that a partition longer than
   * `reconnectTimeoutMs` also heals. Default 64; 0 for none.
   */
  readonly maxLostAddresses: number;
  /** How long an intent for an unknown member is buffered, in ms. Default 5 min. */
  readonly intentTimeoutMs: number;
  /** Maximum buffered intents; the oldest are evicted. Default 4096. */
  readonly maxIntents: number;
  /** The timeout of each broadcast during a leave, in ms. Default 5000. */
  readonly broadcastTimeoutMs: number;
  /**
   * How long to keep responding after leaving, so that the leave propagates, in ms. Default 1000.
   */
  readonly leavePropagateMs: number;
  /**
   * How long a join waits for its push/pulls, in ms; longer than the stream timeout. Default
   * 35,000.
   */
  readonly joinTimeoutMs: number;
  /** Maximum bytes of an outgoing user event's name and payload. Default 512, at most 1024. */
  readonly maxEventBytes: number;
  /** Lamport times of user events kept for deduplication. Default 512. */
  readonly eventBuffer: number;
  /** Lamport times of queries kept for deduplication. Default 512. */
  readonly queryBuffer: number;
  /** Maximum events, and queries, kept for deduplication; the oldest are evicted. Default 4096. */
  readonly maxRemembered: number;
  /**
   * The quiescent period for coalescing user events, in ms. 0 disables coalescing. Default 1000, as
   * in a Serf agent.
   */
  readonly coalesceQuietMs: number;
  /** The maximum delay of a coalesced user event, in ms. Default 3000, as in a Serf agent. */
  readonly coalesceMaxMs: number;
  /** The maximum encoded size of a query, in bytes. Default 1024. */
  readonly maxQueryBytes: number;
  /** The maximum encoded size of a query response, in bytes. Default 1024. */
  readonly maxResponseBytes: number;
  /**
   * The default query timeout is this times ceil(log10(members + 1)) gossip intervals. Default 16.
   */
  readonly queryTimeoutMult: number;
  /** The gossip interval used to compute query timeouts, in ms. Default 200. */
  readonly gossipIntervalMs: number;
  /** Maximum concurrent queries from this node. Default 1024. */
  readonly maxOpenQueries: number;
  /** Maximum steps to match the tag filters of one query. Default 200,000, about a millisecond. */
  readonly maxFilterSteps: number;
  /** Each member sends a broadcast this times ceil(log10(members + 1)) times. Default 4. */
  readonly retransmitMult: number;
  /** Maximum queued broadcasts of each kind; the most retransmitted are evicted. Default 4096. */
  readonly maxQueue: number;
  /** The largest message that is rebroadcast, in bytes. It must fit in a packet. Default 1300. */
  readonly maxRumourBytes: number;
  /** The largest Lamport clock jump accepted from a packet. Default 2^20. */
  readonly maxClockJump: number;
  /** The largest Lamport clock jump accepted from a push/pull, such as a join. Default 2^40. */
  readonly maxSyncClockJump: number;
  /**
   * Maximum known members, including failed and left ones, of which the oldest are evicted. Default
   * 65,536.
   */
  readonly maxMembers: number;
  /** Maximum packets per second sent on request: acks, responses and relays. Default 512. */
  readonly maxRelaysPerSecond: number;
  /** Keep network coordinates: about 150 bytes more in each ack. Default true. */
  readonly coordinates: boolean;
  /** Resolve a conflict over this node's name by querying the cluster. Default true. */
  readonly resolveConflicts: boolean;
}

const day = 24 * 3_600_000;

/** Serf's defaults. */
export const serfDefaults: SerfConfig = Object.freeze({
  reconnectTimeoutMs: day,
  tombstoneMs: day,
  reapIntervalMs: 15_000,
  reconnectIntervalMs: 30_000,
  maxLostAddresses: 64,
  intentTimeoutMs: 300_000,
  maxIntents: 4096,
  broadcastTimeoutMs: 5000,
  leavePropagateMs: 1000,
  joinTimeoutMs: 35_000,
  maxEventBytes: 512,
  eventBuffer: 512,
  queryBuffer: 512,
  maxRemembered: 4096,
  coalesceQuietMs: 1000,
  coalesceMaxMs: 3000,
  maxQueryBytes: 1024,
  maxResponseBytes: 1024,
  queryTimeoutMult: 16,
  gossipIntervalMs: 200,
  maxOpenQueries: 1024,
  maxFilterSteps: 200_000,
  retransmitMult: 4,
  maxQueue: 4096,
  maxRumourBytes: 1300,
  maxClockJump: 2 ** 20,
  maxSyncClockJump: 2 ** 40,
  maxMembers: 65_536,
  maxRelaysPerSecond: 512,
  coordinates: true,
  resolveConflicts: true,
});

/** @throws {RangeError} naming the setting that is out of range. */
export function checkSerfConfig(config: SerfConfig): void {
  for (const [name, value] of Object.entries(config)) {
    if (typeof value === "number" && !(value >= 0)) {
      throw new RangeError(`${name} must be 0 or more, not ${value}`);
    }
  }
  const { maxEventBytes, eventBuffer, queryBuffer, maxRumourBytes } = config;
  for (const [name, value] of Object.entries({ eventBuffer, queryBuffer })) {
    if (!Number.isInteger(value) || value < 1 || value > 4096) {
      throw new RangeError(`${name} must be a whole number from 1 to 4096, not ${value}`);
    }
  }
  if (maxEventBytes > 1024) {
    throw new RangeError(
      `maxEventBytes must be at most 1024 to fit in a packet, not ${maxEventBytes}`,
    );
  }
  if (maxRumourBytes < 512) {
    throw new RangeError(`maxRumourBytes must be at least 512, not ${maxRumourBytes}`);
  }
}
