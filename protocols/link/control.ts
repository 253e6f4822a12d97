/**
 * The payloads of link control frames.
 *
 * Rare, extensible frames (accept, refuse, goodbye) carry a MessagePack map.
 * Frequent frames, which must be cheap (ping, pong, credit, reset), are binary:
 *
 *     ping, pong:  id 4 | unheard 1 (only in a ping, if nothing is received from the peer)
 *     credit:      stream 4 | bytes 4
 *     reset:       stream 4 | code 1 | message, UTF-8
 *
 * More bytes than these are ignored, so that a later minor version may append.
 */
import { decode, defined, encode } from "../codec/mod.ts";
import { FrameError, headerBytes, readU32, writeHeader, writeU32 } from "../frame/format.ts";
import { messageTypes, type ResetCode } from "../frame/types.ts";
import type { OutputLane } from "../frame/writer.ts";
import { isCount, isRecord } from "../identity.ts";
import type { ProfileInForce } from "../negotiation/mod.ts";
import { textOf } from "../text.ts";
import { decodeUtf8, writeUtf8 } from "../utf8.ts";

/** Reset codes in the order of their numbers on the wire. */
export const resetCodes: readonly ResetCode[] = [
  "internal",
  "cancelled",
  "deadline_exceeded",
  "overloaded",
  "unhandled",
  "too_large",
  "protocol",
  "shutting_down",
  "permission_denied",
];

const maxMessageLength = 500;

/** Encodes one control frame in its own buffer. */
export function controlFrame(
  version: number,
  type: number,
  payload: Uint8Array,
): Uint8Array<ArrayBuffer> {
  const frame = new Uint8Array(headerBytes + payload.length);
  writeHeader(frame, 0, version, type, payload.length);
  frame.set(payload, headerBytes);
  return frame;
}

/** Queues a control frame with the given payload. */
export function writeControl(
  lane: OutputLane,
  version: number,
  type: number,
  payload: Uint8Array,
): void {
  lane.reserve(headerBytes + payload.length);
  writeHeader(lane.buffer, lane.length, version, type, payload.length);
  lane.buffer.set(payload, lane.length + headerBytes);
  lane.length += headerBytes + payload.length;
}

/**
 * Queues a ping or a pong.
 * @param extra in a ping, 1 if this side receives nothing from the peer. In a pong, for how long this
 * side has been behind, in units of 10 ms.
 */
export function writePing(
  lane: OutputLane,
  version: number,
  type: number,
  id: number,
  extra: number,
  clockMs?: number,
): void {
  let size = extra > 0 ? 5 : 4;
  if (clockMs !== undefined) size = pingClockAt + 8;
  lane.reserve(headerBytes + size);
  writeHeader(lane.buffer, lane.length, version, type, size);
  writeU32(lane.buffer, lane.length + headerBytes, id);
  const start = lane.length + headerBytes;
  if (size > 4) lane.buffer[start + 4] = extra;
  if (clockMs !== undefined) {
    const view = new DataView(lane.buffer.buffer, lane.buffer.byteOffset);
    view.setFloat64(start + pingClockAt, clockMs);
  }
  lane.length += headerBytes + size;
}

/** The offset of the optional clock in the payload of a ping or pong. */
const pingClockAt = 5;

/** Returns the sender's time in the payload of a ping or pong, if it has one. */
export function readPingClock(bytes: Uint8Array, start: number, end: number): number | undefined {
  if (end < start + pingClockAt + 8) return undefined;
  return new DataView(bytes.buffer, bytes.byteOffset).getFloat64(start + pingClockAt);
}

/** Queues credit for a stream. */
export function writeCredit(
  lane: OutputLane,
  version: number,
  stream: number,
  bytes: number,
): void {
  lane.reserve(headerBytes + 8);
  writeHeader(lane.buffer, lane.length, version, messageTypes["link.credit"], 8);
  writeU32(lane.buffer, lane.length + headerBytes, stream);
  writeU32(lane.buffer, lane.length + headerBytes + 4, bytes);
  lane.length += headerBytes + 8;
}

/** Queues a reset. */
export function writeReset(
  lane: OutputLane,
  version: number,
  stream: number,
  code: ResetCode,
  message: string,
): void {
  const text = shorten(message);
  lane.reserve(headerBytes + 5 + 3 * text.length);
  const start = lane.length + headerBytes;
  writeU32(lane.buffer, start, stream);
  lane.buffer[start + 4] = Math.max(0, resetCodes.indexOf(code));
  const end = writeUtf8(lane.buffer, start + 5, text);
  writeHeader(lane.buffer, lane.length, version, messageTypes["link.reset"], end - start);
  lane.length = end;
}

/** Reads a reset. A code that this version does not know reads as `internal`. */
export function readReset(
  bytes: Uint8Array,
  start: number,
  end: number,
): { stream: number; code: ResetCode; message: string } {
  needPayload("reset", start + 5, end);
  let message = "";
  try {
    message = decodeUtf8(bytes, start + 5, Math.min(end, start + 5 + 3 * maxMessageLength));
  } catch {
    // The message is only informative; the reset is valid without it.
  }
  return {
    stream: readU32(bytes, start),
    code: resetCodes[bytes[start + 4]!] ?? "internal",
    message,
  };
}

/** Throws if a binary payload is too short. */
export function needPayload(name: string, at: number, end: number): void {
  if (at > end) throw new FrameError("peer", `a ${name} frame that is too short`);
}

/** The reason in a refuse or goodbye frame. */
export interface WireReason {
  readonly code: string;
  readonly message: string;
  /** In a refuse frame: the latest known generation of the refused node. */
  readonly generation?: number;
}

/** Encodes the payload of refuse and goodbye. */
export function encodeReason(code: string, message: string, generation?: number): Uint8Array {
  const reason = { code, message: shorten(message) };
  return encode(generation === undefined ? reason : { ...reason, generation });
}

/** Reads the payload of refuse and goodbye. */
export function decodeReason(name: string, payload: Uint8Array): WireReason {
  const value = decodeMap(name, payload);
  const { code, message, generation } = value;
  if (typeof code !== "string" || code.length > 32 || typeof message !== "string") {
    throw new FrameError("peer", `a ${name} frame without a code and a message`);
  }
  const reason = { code, message: shorten(message) };
  return isCount(generation) ? { ...reason, generation } : reason;
}

/**
 * The content of an accept frame: the hash of both hellos, and the profile that the sender
 * computed.
 */
export interface Accept {
  readonly transcript: Uint8Array;
  readonly inForce: ProfileInForce;
}

/** Encodes the payload of accept. */
export function encodeAccept(accept: Accept): Uint8Array {
  return encode(defined(accept));
}

/** Reads the payload of accept. */
export function decodeAccept(payload: Uint8Array): Accept {
  const { transcript, inForce } = decodeMap("accept", payload);
  if (!(transcript instanceof Uint8Array) || !isRecord(inForce)) {
    throw new FrameError("peer", "an accept frame without a transcript or a profile");
  }
  return { transcript, inForce: inForce as unknown as ProfileInForce };
}

function decodeMap(name: string, payload: Uint8Array): Record<string, unknown> {
  let value: unknown;
  try {
    value = decode(payload);
  } catch (error) {
    throw new FrameError("peer", `a malformed ${name} frame: ${textOf(error)}`);
  }
  if (!isRecord(value)) throw new FrameError("peer", `a ${name} frame that is not a map`);
  return value;
}

function shorten(message: string): string {
  return message.length <= maxMessageLength
    ? message
    : message.slice(0, maxMessageLength - 1) + "…";
}
