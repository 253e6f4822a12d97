/**
 * The prefix before a message body: its layout, limits and encoding. reader.ts decodes it.
 *
 * The payload of a message begins with:
 *
 *     flags 2 | headerSize 2 | kind 1 | priority 1 | stream 4 | optional fields | body
 *
 * `headerSize` counts from the flags to the body. Each flag announces one
 * optional field, and the fields follow the order of their flags, so a reader
 * of an older minor version reads what it knows and skips the rest by `headerSize`.
 */
import { encodeUtf8, writeUtf8 } from "../utf8.ts";
import { FrameError, headerBytes, writeHeader, writeU16, writeU32 } from "./format.ts";

/** Message priorities, the most urgent first. */
export type Priority = "critical" | "high" | "normal" | "low";

/** The role of a message frame in its exchange. */
export type MessageKind = "message" | "request" | "response" | "failure" | "item" | "end";

/** Identifies one process run of a node. */
export interface NodeRef {
  /** The node id. */
  readonly id: string;
  /** The generation, which identifies the process run. */
  readonly generation: number;
}

/** W3C Trace Context, binary: 16-byte trace id, 8-byte span id, flags. */
export interface TraceContext {
  /** The trace id, 16 bytes. */
  readonly traceId: Uint8Array;
  /** The span id, 8 bytes. */
  readonly spanId: Uint8Array;
  /** One byte; bit 0 says that the trace is sampled. */
  readonly flags: number;
  /** The `tracestate` header, at most 512 bytes. */
  readonly state?: string | undefined;
  /** The `baggage` header of W3C Baggage, at most 4096 bytes. */
  readonly baggage?: string | undefined;
}

/** The optional fields of a message; each is announced by a flag. Absent fields cost nothing. */
export interface MessageFields {
  /** The message priority. Default `normal`. */
  readonly priority?: Priority;
  /**
   * The route within the type: `service/method`, or the rest of a `custom.` name. At most 255 bytes
   * of UTF-8.
   */
  readonly route?: string;
  /** Time left, in milliseconds, 1 to 2^32-1. Relative, since clocks differ. */
  readonly deadlineMs?: number;
  /** Attempts left for downstream calls, 0 to 255, so that retries do not multiply. */
  readonly retryBudget?: number;
  /** The sender's sequence towards this receiver, counted for each priority (protocols/delivery), 0 to 2^53-1. */
  readonly sequence?: number;
  /** With `sequence`: the sender persists these messages, so the numbering survives a restart. */
  readonly durable?: boolean;
  /** With `sequence`: the sender has sent this message before, so the receiver may have seen it. */
  readonly redelivered?: boolean;
  /** The idempotency key, at most 64 bytes of UTF-8. */
  readonly idempotencyKey?: string;
  /** The affinity key, at most 64 bytes of UTF-8. */
  readonly affinityKey?: string;
  /** The original sender of a relayed message. */
  readonly source?: NodeRef;
  /** The final recipient of a relayed message. */
  readonly target?: NodeRef;
  /** The remaining relay hops, 0 to 255. */
  readonly hopLimit?: number;
  /** A fencing token: the epoch of a lease, 0 to 2^53-1. Older epochs are rejected. */
  readonly fencingEpoch?: number;
  /** How loaded the sender is, 0 (idle) to 65535 (full). */
  readonly loadHint?: number;
  /** The span that caused the message. */
  readonly trace?: TraceContext;
  /** Metadata encoded by the type's handler, opaque to the link. At most 8 KiB. */
  readonly metadata?: Uint8Array;
}

/** An empty set of fields. */
export const noFields: MessageFields = Object.freeze({});

/**
 * The prefix flags. Their fields follow in this order, lowest bit first. `upload` has no field: it
 * means that items follow the request. The field of `more` has further flags, whose fields
 * follow it.
 */
export const flag = {
  upload: 1 << 0,
  route: 1 << 1,
  deadline: 1 << 2,
  retryBudget: 1 << 3,
  sequence: 1 << 4,
  idempotencyKey: 1 << 5,
  affinityKey: 1 << 6,
  source: 1 << 7,
  target: 1 << 8,
  hopLimit: 1 << 9,
  fencingEpoch: 1 << 10,
  loadHint: 1 << 11,
  trace: 1 << 12,
  metadata: 1 << 13,
  compressed: 1 << 14,
  more: 1 << 15,
} as const;

/** The flags in the field of `more`. Version 1.0 skips them and their fields. */
export const moreFlag = { traceState: 1 << 0, baggage: 1 << 1 } as const;

/** The flags in the top byte of a sequence number. The other bits are reserved. */
export const sequenceMark = { durable: 1 << 0, redelivered: 1 << 1 } as const;

/** Kinds in the order of their numbers on the wire. */
export const messageKinds: readonly MessageKind[] = [
  "message",
  "request",
  "response",
  "failure",
  "item",
  "end",
];

/** The numbers of {@linkcode messageKinds}. */
export const kind = { message: 0, request: 1, response: 2, failure: 3, item: 4, end: 5 } as const;

/** Priorities in the order of their numbers on the wire, which are their lanes too. */
export const priorities: readonly Priority[] = ["critical", "high", "normal", "low"];

/** The default lane. */
export const normalLane = 2;

/** The length of the fixed part in bytes. */
export const prefixBytes = 10;

/** The bounds of variable fields, in bytes. */
export const fieldLimits = {
  route: 255,
  key: 64,
  nodeId: 63,
  metadata: 8 * 1024,
  traceState: 512,
  baggage: 4096,
} as const;

/** The lanes by priority: 0 critical, 1 high, 2 normal, 3 low. */
export const laneCount = 4;

/** Returns the lane of a priority, or the normal lane for undefined. */
export function laneOf(priority: Priority | undefined): number {
  if (priority === undefined || priority === "normal") return normalLane;
  const lane = priorities.indexOf(priority);
  if (lane < 0) throw new FrameError("us", `priority: one of ${priorities.join(", ")} expected`);
  return lane;
}

/** The size of the last prefix field of a compressed message: algorithm and original size. */
export const compressedFieldBytes = 5;

// The maximum size of all fields but metadata, counting three bytes of UTF-8 per character.
const maxFieldBytes = 1 + 3 * fieldLimits.route + 4 + 1 + 8 + 2 * (1 + 3 * fieldLimits.key) +
  2 * (1 + 3 * fieldLimits.nodeId + 8) + 1 + 8 + 2 + 25 + 2 + compressedFieldBytes;

/** The output lane that a message is written to. */
export interface MessageTarget {
  /** Bodies of at least this size are referenced, not copied. */
  readonly referencedBytes: number;
  /** The open chunk. */
  readonly buffer: Uint8Array;
  /** The number of bytes written to `buffer`. */
  length: number;
  /** Reserves room for `bytes` more. This may replace `buffer`. */
  reserve(bytes: number): void;
  /** Queues a frame whose body is not copied. */
  refer(
    priority: number,
    version: number,
    type: number,
    prefix: Uint8Array,
    body: Uint8Array,
  ): void;
}

/**
 * Queues one message frame. A body of at least the lane's `referencedBytes` is not copied and must
 * not change until it is sent.
 * @param originalSize the uncompressed size, or 0 if the body is not compressed.
 * @param algorithm the wire number of the compression algorithm.
 * @throws {FrameError} with fault `us` if a field is out of range or the frame exceeds
 * `maxFrameBytes`. Nothing is queued then.
 */
export function writeMessage(
  lane: MessageTarget,
  version: number,
  type: number,
  kindNumber: number,
  priority: number,
  stream: number,
  upload: boolean,
  fields: MessageFields | undefined,
  body: Uint8Array,
  maxFrameBytes: number,
  originalSize = 0,
  algorithm = 0,
): void {
  if (fields === noFields) fields = undefined;
  const { length } = body;
  const large = length >= lane.referencedBytes;
  const more = fields?.trace === undefined ? undefined : encodeMoreFields(fields.trace);
  lane.reserve(
    headerBytes + prefixBytes + (large ? 0 : length) +
      (fields === undefined ? 0 : maxFieldBytes + (fields.metadata?.length ?? 0)) +
      (originalSize === 0 ? 0 : compressedFieldBytes) + (more?.length ?? 0),
  );
  const target = lane.buffer;
  const frame = lane.length;
  const start = frame + headerBytes;
  const flags = (upload ? flag.upload : 0) | (originalSize === 0 ? 0 : flag.compressed) |
    (more === undefined ? 0 : flag.more);
  let at = start + prefixBytes;
  if (fields === undefined) writeU16(target, start, flags);
  else at = writeFields(target, start, flags, fields);
  if (originalSize !== 0) {
    target[at] = algorithm;
    writeU32(target, at + 1, originalSize);
    at += compressedFieldBytes;
  }
  if (more !== undefined) {
    target.set(more, at);
    at += more.length;
  }
  writeU16(target, start + 2, at - start);
  target[start + 4] = kindNumber;
  target[start + 5] = priority;
  writeU32(target, start + 6, stream);
  const size = at - start + length;
  // The limit applies to the size after decompression, which the receiver must buffer.
  const held = originalSize > length ? size - length + originalSize : size;
  if (held > maxFrameBytes) {
    throw new FrameError(
      "us",
      `a message of ${held} bytes exceeds the peer's limit of ${maxFrameBytes}`,
      true,
    );
  }
  if (large) {
    lane.refer(priority, version, type, target.slice(start, at), body);
    return;
  }
  writeHeader(target, frame, version, type, size);
  // A call of set costs more than copying very few bytes by hand.
  if (length <= 8) {
    for (let i = 0; i < length; i++) target[at + i] = body[i]!;
  } else target.set(body, at);
  lane.length = at + length;
}

/** Returns the further flags and their fields, if there are any. One that is too long is left out. */
function encodeMoreFields({ state = "", baggage = "" }: TraceContext): Uint8Array | undefined {
  if (state === "" && baggage === "") return undefined;
  const fields = [
    { bit: moreFlag.traceState, text: encodeUtf8(state), limit: fieldLimits.traceState },
    { bit: moreFlag.baggage, text: encodeUtf8(baggage), limit: fieldLimits.baggage },
  ].filter(({ text, limit }) => text.length > 0 && text.length <= limit);
  const bytes = new Uint8Array(fields.reduce((sum, it) => sum + 2 + it.text.length, 2));
  writeU16(bytes, 0, fields.reduce((flags, it) => flags | it.bit, 0));
  let at = 2;
  for (const { text } of fields) {
    writeU16(bytes, at, text.length);
    bytes.set(text, at + 2);
    at += 2 + text.length;
  }
  return bytes;
}

/**
 * Writes the flags at `start` and the fields after the fixed part. Returns the offset of the body.
 */
function writeFields(
  target: Uint8Array,
  start: number,
  flags: number,
  fields: MessageFields,
): number {
  let at = start + prefixBytes;
  if (fields.route !== undefined) {
    flags |= flag.route;
    at = writeText(target, at, fields.route, fieldLimits.route, "route");
  }
  if (fields.deadlineMs !== undefined) {
    flags |= flag.deadline;
    // Rounded up, so that a fraction of a millisecond does not become 0.
    const left = Math.ceil(fields.deadlineMs);
    if (!(left >= 1)) throw outOfRange("deadlineMs", "above 0");
    writeU32(target, at, Math.min(left, 0xffffffff));
    at += 4;
  }
  if (fields.retryBudget !== undefined) {
    flags |= flag.retryBudget;
    target[at++] = byte(fields.retryBudget, "retryBudget");
  }
  if (fields.sequence !== undefined) {
    flags |= flag.sequence;
    at = writeU53(target, at, fields.sequence, "sequence");
    // The number leaves the top byte free.
    target[at - 8] = (fields.durable ? sequenceMark.durable : 0) |
      (fields.redelivered ? sequenceMark.redelivered : 0);
  } else if (fields.durable || fields.redelivered) {
    throw outOfRange("sequence", "a number beside durable or redelivered");
  }
  if (fields.idempotencyKey !== undefined) {
    flags |= flag.idempotencyKey;
    at = writeText(target, at, fields.idempotencyKey, fieldLimits.key, "idempotencyKey");
  }
  if (fields.affinityKey !== undefined) {
    flags |= flag.affinityKey;
    at = writeText(target, at, fields.affinityKey, fieldLimits.key, "affinityKey");
  }
  if (fields.source !== undefined) {
    flags |= flag.source;
    at = writeNode(target, at, fields.source, "source");
  }
  if (fields.target !== undefined) {
    flags |= flag.target;
    at = writeNode(target, at, fields.target, "target");
  }
  if (fields.hopLimit !== undefined) {
    flags |= flag.hopLimit;
    target[at++] = byte(fields.hopLimit, "hopLimit");
  }
  if (fields.fencingEpoch !== undefined) {
    flags |= flag.fencingEpoch;
    at = writeU53(target, at, fields.fencingEpoch, "fencingEpoch");
  }
  if (fields.loadHint !== undefined) {
    flags |= flag.loadHint;
    if (!(Number.isInteger(fields.loadHint) && fields.loadHint >= 0 && fields.loadHint <= 0xffff)) {
      throw outOfRange("loadHint", "an integer from 0 to 65535");
    }
    writeU16(target, at, fields.loadHint);
    at += 2;
  }
  if (fields.trace !== undefined) {
    flags |= flag.trace;
    const { traceId, spanId, flags: traceFlags } = fields.trace;
    if (traceId.length !== 16) throw outOfRange("trace.traceId", "16 bytes");
    if (spanId.length !== 8) throw outOfRange("trace.spanId", "8 bytes");
    target.set(traceId, at);
    target.set(spanId, at + 16);
    target[at + 24] = byte(traceFlags, "trace.flags");
    at += 25;
  }
  if (fields.metadata !== undefined) {
    flags |= flag.metadata;
    const { metadata } = fields;
    if (metadata.length > fieldLimits.metadata) {
      throw outOfRange("metadata", `at most ${fieldLimits.metadata} bytes`);
    }
    writeU16(target, at, metadata.length);
    target.set(metadata, at + 2);
    at += 2 + metadata.length;
  }
  writeU16(target, start, flags);
  return at;
}

function writeText(
  target: Uint8Array,
  at: number,
  text: string,
  limit: number,
  field: string,
): number {
  // Checked before writing: room was reserved for `limit` characters only.
  if (text.length > limit) throw outOfRange(field, `at most ${limit} bytes of UTF-8`);
  const end = writeUtf8(target, at + 1, text);
  const length = end - at - 1;
  if (length > limit) throw outOfRange(field, `at most ${limit} bytes of UTF-8`);
  target[at] = length;
  return end;
}

function writeNode(target: Uint8Array, at: number, node: NodeRef, field: string): number {
  if (node.id === "") throw outOfRange(`${field}.id`, "a node id");
  const end = writeText(target, at, node.id, fieldLimits.nodeId, `${field}.id`);
  return writeU53(target, end, node.generation, `${field}.generation`);
}

function writeU53(target: Uint8Array, at: number, value: number, field: string): number {
  if (!(Number.isSafeInteger(value) && value >= 0)) {
    throw outOfRange(field, "an integer from 0 to 2^53-1");
  }
  writeU32(target, at, Math.floor(value / 0x1_0000_0000));
  writeU32(target, at + 4, value >>> 0);
  return at + 8;
}

function byte(value: number, field: string): number {
  if (!(Number.isInteger(value) && value >= 0 && value <= 0xff)) {
    throw outOfRange(field, "an integer from 0 to 255");
  }
  return value;
}

function outOfRange(field: string, expected: string): FrameError {
  return new FrameError("us", `${field}: ${expected} expected`);
}
