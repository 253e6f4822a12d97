/**
 * The settings of the Raft machine, with their units, defaults and trade-offs.
 *
 * All members of a group should use the same settings. Differences are safe, but make elections
 * slower or more frequent.
 */

/** The configuration of a Raft machine. */
export interface RaftConfig {
  /**
   * The leader timeout, in ms: a follower that has not heard from the leader for this long starts
   * an election, and a leader without a quorum for this long steps down (CheckQuorum). Shorter
   * fails over sooner; longer tolerates longer pauses. A broken link is detected immediately.
   * Default 1000.
   */
  readonly silenceMs: number;
  /**
   * The election timeout, in ms: an undecided election restarts after a random 1 to 2 times this.
   * Should exceed a few round trips and disk writes. Doubles with each undecided term, up to 32
   * times. Default 150 (the paper's 150 to 300).
   */
  readonly electionMs: number;
  /** The leader's heartbeat interval, in ms. At most a third of `silenceMs`. Default 100. */
  readonly heartbeatMs: number;
  /**
   * The heartbeat interval of an idle group, in ms; `silenceMs` is extended by as much. A group is
   * idle after twice `silenceMs` without proposals and reads, if every member is up to date and has
   * answered an idle heartbeat. Default 0: heartbeats never slow down.
   */
  readonly idleHeartbeatMs?: number;
  /**
   * How long a restarted member waits to hear from the other voters, in ms. With them it makes up for
   * entries or a vote that its disk has lost. Longer tolerates a later start of the others; shorter
   * resumes sooner while a voter is absent. Default 0: the stored state is trusted.
   */
  readonly restartWaitMs?: number;
  /**
   * The batching delay, in ms, for commit notifications. In a busy group, entries for members outside
   * the fastest quorum wait up to four times as long. Saves most messages of consecutive writes, but
   * followers apply the last write that much later. Default 0.
   */
  readonly lingerMs: number;
  /** The largest payload of one entry, bytes. Default 1 MiB. */
  readonly maxEntryBytes: number;
  /**
   * Maximum bytes of entries per message and per batch of committed entries. A larger entry is sent
   * alone. Default 1 MiB.
   */
  readonly maxMessageBytes: number;
  /**
   * The flow control window: unacknowledged bytes in flight to one member. Larger keeps a distant
   * member busy; smaller protects a slow one. Default 8 MiB.
   */
  readonly maxInflightBytes: number;
  /**
   * Maximum uncommitted bytes on the leader; further proposals are rejected as `busy`. At least
   * twice `maxEntryBytes`. Default 16 MiB.
   */
  readonly maxUncommittedBytes: number;
  /**
   * Maximum bytes of log retained for an offline or slow member. Beyond this it gets a snapshot.
   * Default 64 MiB.
   */
  readonly maxLogBytes: number;
}

/** Defaults for members a few milliseconds apart; adequate up to 100 ms. */
export const defaultRaftConfig: RaftConfig = {
  silenceMs: 1000,
  electionMs: 150,
  heartbeatMs: 100,
  lingerMs: 0,
  maxEntryBytes: 1 << 20,
  maxMessageBytes: 1 << 20,
  maxInflightBytes: 8 << 20,
  maxUncommittedBytes: 16 << 20,
  maxLogBytes: 64 << 20,
};

/**
 * Validates settings and fills in the defaults.
 * @throws {RangeError} naming the setting that is out of range.
 */
export function raftConfig(given: Partial<RaftConfig> = {}): RaftConfig {
  const config = { ...defaultRaftConfig, ...given };
  for (const [name, value] of Object.entries(config)) {
    const least = ["lingerMs", "idleHeartbeatMs", "restartWaitMs"].includes(name) ? 0 : 1;
    if (!(Number.isFinite(value) && value >= least)) {
      throw new RangeError(`${name} must be ${least} or more, not ${value}`);
    }
  }
  if (config.heartbeatMs * 3 > config.silenceMs) {
    throw new RangeError(
      "heartbeatMs must be at most a third of silenceMs, to tolerate a lost heartbeat",
    );
  }
  if (config.maxEntryBytes * 2 > config.maxUncommittedBytes) {
    throw new RangeError("maxUncommittedBytes must be at least twice maxEntryBytes");
  }
  return config;
}
