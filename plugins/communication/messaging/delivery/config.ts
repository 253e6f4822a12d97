/** The configuration and the counters of the delivery plugin. */
import { z } from "zod";
import { boundedInt, duration } from "../../../../core/mod.ts";

const mebibyte = 1024 * 1024;

/** The schema of `mycnet.plugins.delivery`. An empty object gives the defaults. */
export const deliveryConfig = z.strictObject({
  // A larger window needs more memory. A smaller one blocks senders sooner on high-latency paths.
  window: z.strictObject({
    messages: boundedInt(1, 1 << 20).default(8192),
    bytes: boundedInt(1, 1024 * mebibyte).default(16 * mebibyte),
  }).prefault({}).describe("Limits on unacknowledged messages, per peer and priority."),
  // Shared by all destinations. Each destination gets a fair share, at most half.
  outbox: z.strictObject({
    rows: boundedInt(1, 100_000_000).default(100_000),
    bytes: boundedInt(1, 1024 * 1024 * mebibyte).default(256 * mebibyte),
  }).prefault({}).describe("Limits on the guaranteed messages stored on disk."),
  // A send beyond this limit fails with `overloaded`.
  waitingBytes: boundedInt(1, 1024 * 1024 * mebibyte).default(64 * mebibyte)
    .describe(
      "Maximum bytes held by senders that are waiting for space in the window or the outbox.",
    ),
  retries: boundedInt(0, 100).default(3)
    .describe(
      "Number of times a message with high reliability is resent before it fails as undelivered.",
    ),
  // The timeout grows with the measured round-trip time, and doubles on each retransmission.
  ackTimeout: duration("200ms", { minMs: 1 })
    .describe("Minimum acknowledgement timeout."),
  maxBackoff: duration("30s", { minMs: 1 })
    .describe("Maximum delay between delivery attempts of a guaranteed message."),
  // With backoff, the default amounts to six minutes.
  attempts: boundedInt(1, 1_000_000).default(20)
    .describe(
      "Number of failed handler attempts after which a guaranteed message is dead-lettered.",
    ),
  maxAge: duration("7d", { minMs: 1 })
    .describe("How long a guaranteed message waits for its receiver before it is dead-lettered."),
  deadLetterBytes: boundedInt(0, 1024 * 1024 * mebibyte).default(64 * mebibyte)
    .describe("Maximum disk space for dead letters, in bytes. Each node gets a share."),
  slowAfter: duration("10m", { minMs: 1 })
    .describe("How long a guaranteed message may be pending before the health check reports it."),
  // Senders that have a link are always tracked.
  maxSenders: boundedInt(1, 1_000_000).default(10_000)
    .describe("Maximum number of senders whose sequence numbers are tracked."),
});

/** The parsed configuration, with durations in ms. */
export type DeliveryConfig = z.output<typeof deliveryConfig>;

/** The disk limits for guaranteed messages. */
export type OutboxConfig = DeliveryConfig["outbox"];

/** Delivery counters since the node started. */
export class Counters {
  /** Messages that their receivers acknowledged. */
  acknowledged = 0;
  /** Retransmissions. */
  retransmitted = 0;
  /** Sends that failed for any reason. */
  failed = 0;
  /** Messages that were transmitted and then given up. */
  undelivered = 0;
  /** Duplicates that were received and discarded. */
  duplicates = 0;
  /**
   * Invalid sequence numbers and acknowledgements, messages that exceeded a limit, and malformed
   * notices.
   */
  refused = 0;
  /** Handler failures for guaranteed messages. */
  failures = 0;
  /** Guaranteed messages whose sender's `ttl` passed before they were handled. */
  expired = 0;

  /** Returns the counters by their metric names. */
  metrics(): Record<string, number> {
    return {
      messages_acknowledged: this.acknowledged,
      messages_retransmitted: this.retransmitted,
      failed_sends: this.failed,
      messages_undelivered: this.undelivered,
      messages_duplicate: this.duplicates,
      messages_refused: this.refused,
      guaranteed_failures: this.failures,
      guaranteed_expired: this.expired,
    };
  }
}

/** The smallest deadline that a frame can carry. It marks a message that has expired. */
export const expiredMs = 1;

export const fileName = "delivery.db";
