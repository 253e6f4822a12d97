/**
 * Detects a link that makes no progress although the peer answers probes.
 *
 * Probes are small and have a connection of their own. They miss a firewall that has forgotten the
 * link's connection, and a tunnel that drops large packets.
 */
import type { PathsConfig } from "./config.ts";
import type { ResumableLink } from "./group.ts";

/** Sent bytes may take this many round trips longer, for TCP to repeat a lost packet. */
const graceRoundTrips = 4;

/** Counts the checks in which each direction of one link has not advanced. */
export class StallDetector {
  readonly #member: ResumableLink;
  readonly #config: PathsConfig;
  #delivered = 0;
  #received = 0;
  #checksUndelivered = 0;
  #checksSilent = 0;
  /** True from the check that found a stall until the link advances or moves. */
  isStalled = false;

  constructor(member: ResumableLink, config: PathsConfig) {
    this.#member = member;
    this.#config = config;
  }

  /**
   * Call it only for checks that the peer has answered, because a paused peer stalls no link.
   * Returns true if a stall begins.
   */
  check(roundTripMs: number): boolean {
    const { link, connection: { delivered, stream, isPeerPaused } } = this.#member;
    // A peer with a backlog of input reads nothing for a while, and would not on another path either.
    const isUndelivered = !isPeerPaused && delivered === this.#delivered && delivered < stream.sent;
    // The peer does not say how much it has sent, so only a missed ping shows that bytes are due.
    const isSilent = stream.received === this.#received && link.health !== "healthy";
    this.#checksUndelivered = isUndelivered ? this.#checksUndelivered + 1 : 0;
    this.#checksSilent = isSilent ? this.#checksSilent + 1 : 0;
    this.#delivered = delivered;
    this.#received = stream.received;

    const { failureThreshold, checkInterval } = this.#config;
    const graceChecks = graceRoundTrips * roundTripMs / checkInterval;
    const wasStalled = this.isStalled;
    this.isStalled = this.#checksSilent >= failureThreshold + graceChecks ||
      this.#checksUndelivered >= 3 * failureThreshold + graceChecks;
    return this.isStalled && !wasStalled;
  }

  /** Starts again, on a new connection or after the peer was silent on all paths. */
  reset(): void {
    this.#checksUndelivered = 0;
    this.#checksSilent = 0;
    this.isStalled = false;
  }
}
