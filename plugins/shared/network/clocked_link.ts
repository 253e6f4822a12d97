/**
 * Lets a receiver find out that a message has expired on its way, without a reply to the sender.
 *
 * The message carries its expiry, and the link's pings and pongs carry the current time. Both are
 * readings of the sender's monotonic clock, so the receiver's clock plays no part.
 */
import { encode } from "@mycnet/protocols/codec";
import type { MessageFields } from "@mycnet/protocols/frame";
import type { PeerLink } from "../../../core/mod.ts";
import { isLongAffinity } from "../calls/relation.ts";
import { tryDecode } from "../encoding/decoding.ts";

/** A link whose ends can tell each other their time. */
export interface ClockedLink extends PeerLink {
  /** Adds this node's time to all further pings and pongs. */
  shareClock?(): void;
  /** The latest time that the peer has shared, in ms. */
  readonly peerClockMs?: number | undefined;
}

/** The largest deadline that a frame can carry. */
const maxDeadlineMs = 2 ** 32 - 1;
const expiryBytes = 8;

/** Returns the fields of a message that is sent on `link` now, and expires after `ttlMs`. */
export function expiryFields(
  link: ClockedLink,
  nowMs: number,
  ttlMs: number,
  affinity?: string,
): Pick<MessageFields, "deadlineMs" | "metadata"> {
  if (ttlMs > maxDeadlineMs) return {};
  link.shareClock?.();
  const deadlineMs = Math.max(1, Math.floor(ttlMs));
  // A long affinity shares the metadata, which is then a map.
  if (isLongAffinity(affinity)) return { deadlineMs, metadata: encode({ expiry: nowMs + ttlMs }) };
  const metadata = new Uint8Array(expiryBytes);
  new DataView(metadata.buffer).setFloat64(0, nowMs + ttlMs);
  return { deadlineMs, metadata };
}

/** Returns when a message expires, on its sender's clock. Infinity if it does not. */
export function expiryOf({ deadlineMs, metadata }: MessageFields): number {
  if (deadlineMs === undefined || metadata === undefined) return Infinity;
  if (metadata.length === expiryBytes) {
    return new DataView(metadata.buffer, metadata.byteOffset).getFloat64(0);
  }
  const { expiry } = Object(tryDecode(metadata));
  return typeof expiry === "number" ? expiry : Infinity;
}

/** True if the peer's clock is known to have passed `expiryMs`. */
export function hasExpired({ peerClockMs = -Infinity }: ClockedLink, expiryMs: number): boolean {
  return peerClockMs >= expiryMs;
}
