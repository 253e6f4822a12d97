/**
 * Parses the incoming bytes of one link into frames and message fields.
 *
 * Complete frames are passed on without a copy, as offsets into the received bytes. Only a frame
 * that spans chunks is copied, into one buffer. That buffer grows with the bytes received (never
 * with the size that a header announces), up to the maximum frame size. A wrong magic number or an
 * oversized frame is rejected as soon as its 12 header bytes arrive, before any payload is
 * buffered. The reader must not be used after an error.
 */
import { decodeUtf8 } from "../utf8.ts";
import { FrameError, frameMagic, headerBytes, notAFrame, readU16, readU32 } from "./format.ts";
import {
  compressedFieldBytes,
  fieldLimits,
  flag,
  type MessageFields,
  moreFlag,
  type NodeRef,
  noFields,
  normalLane,
  prefixBytes,
  priorities,
  type Priority,
  sequenceMark,
  type TraceContext,
} from "./prefix.ts";

/** Receives parsed frames. */
export interface FrameSink {
  /**
   * One frame; its payload is `bytes` from `start` to `end`, valid during the call.
   * Returning false drops everything that follows.
   */
  frame(version: number, type: number, bytes: Uint8Array, start: number, end: number): boolean;
  /**
   * Called between frames. Return true to pause; the unread bytes must be pushed again later.
   * Default: never.
   */
  enough?(): boolean;
}

const initialBytes = 1024;
// A larger buffer is released after its frame. A buffer that fits one slice is reused.
const maxKeptBytes = 128 * 1024;
const none = new Uint8Array(0);

/** Parses the input of one link into frames. */
export class FrameReader {
  /** The largest payload allowed, in bytes. May be changed between frames. */
  maxFrameBytes: number;
  /** @internal While the sink has a frame: where the next one starts in the bytes being pushed. */
  nextFrameAt = 0;
  readonly #sink: FrameSink;
  #buffer: Uint8Array<ArrayBuffer> = none;
  #held = 0;

  /** Creates a reader at the start of a stream. */
  constructor(sink: FrameSink, maxFrameBytes: number) {
    this.#sink = sink;
    this.maxFrameBytes = maxFrameBytes;
  }

  /** The number of buffered bytes of an unfinished frame. */
  get heldBytes(): number {
    return this.#held;
  }

  /** The memory allocated for unfinished frames, in bytes. */
  get capacityBytes(): number {
    return this.#buffer.length;
  }

  /** Releases memory that an idle link does not need. */
  trim(): void {
    if (this.#held === 0) this.#buffer = none;
  }

  /**
   * Parses the next bytes of the stream. Returns the number consumed: all, unless the sink paused.
   * @throws {FrameError} if they are malformed.
   */
  push(bytes: Uint8Array): number {
    const end = bytes.length;
    let at = 0;
    if (this.#held > 0) {
      at = this.#finish(bytes);
      if (at < 0) return end;
    }
    const sink = this.#sink;
    while (end - at >= headerBytes) {
      if (at > 0 && sink.enough?.() === true) return at;
      const start = at + headerBytes;
      const stop = start + this.#size(bytes, at);
      if (stop > end) break;
      this.nextFrameAt = at = stop;
      const more = sink.frame(
        readU16(bytes, start - 8),
        readU16(bytes, start - 6),
        bytes,
        start,
        stop,
      );
      if (!more) return end;
    }
    if (at < end) this.#hold(bytes, at, end);
    return end;
  }

  /**
   * Completes the buffered frame. Returns the offset after the frame, or -1 if the frame is still
   * incomplete or the sink has stopped.
   */
  #finish(bytes: Uint8Array): number {
    let at = 0;
    if (this.#held < headerBytes) {
      at = Math.min(headerBytes - this.#held, bytes.length);
      this.#hold(bytes, 0, at);
      if (this.#held < headerBytes) return -1;
    }
    const need = headerBytes + this.#size(this.#buffer, 0);
    const stop = Math.min(bytes.length, at + need - this.#held);
    this.#hold(bytes, at, stop);
    if (this.#held < need) return -1;
    const frame = this.#buffer;
    this.nextFrameAt = stop;
    this.#held = 0;
    if (frame.length > maxKeptBytes) this.#buffer = none;
    const more = this.#sink.frame(readU16(frame, 4), readU16(frame, 6), frame, headerBytes, need);
    return more ? stop : -1;
  }

  #hold(bytes: Uint8Array, start: number, end: number): void {
    const wanted = this.#held + end - start;
    if (wanted > this.#buffer.length) {
      const bound = headerBytes + this.maxFrameBytes;
      const grown = new Uint8Array(
        Math.max(wanted, Math.min(bound, Math.max(initialBytes, this.#buffer.length * 2))),
      );
      grown.set(this.#buffer.subarray(0, this.#held));
      this.#buffer = grown;
    }
    this.#buffer.set(bytes.subarray(start, end), this.#held);
    this.#held = wanted;
  }

  #size(bytes: Uint8Array, at: number): number {
    if (readU32(bytes, at) !== frameMagic) throw notAFrame(bytes, at);
    const size = readU32(bytes, at + 8);
    if (size > this.maxFrameBytes) {
      throw new FrameError(
        "peer",
        `a frame of ${size} bytes arrived where at most ${this.maxFrameBytes} are allowed`,
      );
    }
    return size;
  }
}

/**
 * The fields of a received message. The common fields are always present, so that most objects
 * share one shape. The others are added in a fixed order, only where a message has them.
 */
class ReceivedFields implements MessageFields {
  priority: Priority;
  route: string | undefined = undefined;
  deadlineMs: number | undefined = undefined;
  declare retryBudget?: number;
  declare sequence?: number;
  declare durable?: boolean;
  declare redelivered?: boolean;
  declare idempotencyKey?: string;
  declare affinityKey?: string;
  declare source?: NodeRef;
  declare target?: NodeRef;
  declare hopLimit?: number;
  declare fencingEpoch?: number;
  declare loadHint?: number;
  declare trace?: TraceContext;
  declare metadata?: Uint8Array;

  constructor(priority: Priority) {
    this.priority = priority;
  }
}

interface CachedRoute {
  readonly bytes: Uint8Array;
  readonly text: string;
  /** Cached field objects, by priority, for messages whose only field is this route. */
  readonly alone: (MessageFields | undefined)[];
}

const cacheSlots = 32;
const priorityOnlyFields: readonly MessageFields[] = priorities.map((priority) =>
  priority === "normal" ? noFields : Object.freeze(new ReceivedFields(priority))
);

/**
 * Parses the message prefixes of one link.
 *
 * `read` parses the fixed part; `fields` decodes the optional fields on demand. Each field must end
 * within `headerSize`, and strings must be UTF-8. Routes repeat, so a small cache reuses their
 * strings, and the whole frozen object for messages that have only a route.
 */
export class PrefixReader {
  /** An index into {@linkcode messageKinds}; larger for an unknown kind from a newer peer. */
  kind = 0;
  /** The priority, from 0 (critical) to 3 (low). */
  priority: number = normalLane;
  /** The stream id; 0 for a one-way message. */
  stream = 0;
  /** True if items follow the request. */
  upload = false;
  /** Where the body begins. */
  bodyStart = 0;
  /**
   * The wire number of the body's compression algorithm; set by `fields` for a compressed message.
   */
  algorithm = 0;
  /** The uncompressed body size in bytes; set together with `algorithm`. */
  originalSize = 0;
  #flags = 0;
  #fieldsStart = 0;
  readonly #routes: (CachedRoute | undefined)[] = new Array(cacheSlots).fill(undefined);

  /**
   * Parses the fixed part of the payload between `start` and `end`.
   * @throws {FrameError} if it is malformed.
   */
  read(bytes: Uint8Array, start: number, end: number): void {
    if (end - start < prefixBytes) {
      throw malformed(`a message of ${end - start} bytes, shorter than its fixed part`);
    }
    const size = readU16(bytes, start + 2);
    if (size < prefixBytes || size > end - start) {
      throw malformed(`headerSize ${size} in a message of ${end - start} bytes`);
    }
    this.#flags = readU16(bytes, start);
    this.#fieldsStart = start + prefixBytes;
    this.upload = (this.#flags & flag.upload) !== 0;
    this.kind = bytes[start + 4]!;
    this.priority = bytes[start + 5]!;
    if (this.priority >= priorities.length) throw malformed(`priority ${this.priority}`);
    this.stream = readU32(bytes, start + 6);
    this.bodyStart = start + size;
  }

  /** True if the body is compressed. */
  get compressed(): boolean {
    return (this.#flags & flag.compressed) !== 0;
  }

  /**
   * Decodes the optional fields of the last message read, from the same `bytes`. Byte fields are
   * copied, so the result may be kept.
   * @throws {FrameError} if a field is malformed.
   */
  fields(bytes: Uint8Array): MessageFields {
    const flags = this.#flags & ~flag.upload;
    if (flags === 0) return priorityOnlyFields[this.priority]!;
    const end = this.bodyStart;
    let at = this.#fieldsStart;
    if (flags === flag.route) {
      const length = this.#textLength(bytes, at, end, fieldLimits.route, "route");
      const { alone, text } = this.#route(bytes, at + 1, length);
      return alone[this.priority] ??= routeOnlyFields(text, this.priority);
    }
    const fields = new ReceivedFields(priorities[this.priority]!);
    if (flags & flag.route) {
      const length = this.#textLength(bytes, at, end, fieldLimits.route, "route");
      fields.route = this.#route(bytes, at + 1, length).text;
      at += 1 + length;
    }
    if (flags & flag.deadline) {
      need(at + 4, end, "deadline");
      fields.deadlineMs = readU32(bytes, at);
      if (fields.deadlineMs === 0) throw malformed("a deadline of 0 ms");
      at += 4;
    }
    if (flags & flag.retryBudget) {
      need(at + 1, end, "retryBudget");
      fields.retryBudget = bytes[at++]!;
    }
    if (flags & flag.sequence) {
      need(at + 8, end, "sequence");
      const marks = bytes[at]!;
      fields.sequence = number53(
        readU32(bytes, at) & 0xff_ffff,
        readU32(bytes, at + 4),
        "sequence",
      );
      if (marks & sequenceMark.durable) fields.durable = true;
      if (marks & sequenceMark.redelivered) fields.redelivered = true;
      at += 8;
    }
    if (flags & flag.idempotencyKey) {
      const length = this.#textLength(bytes, at, end, fieldLimits.key, "idempotencyKey");
      fields.idempotencyKey = text(bytes, at + 1, length, "idempotencyKey");
      at += 1 + length;
    }
    if (flags & flag.affinityKey) {
      const length = this.#textLength(bytes, at, end, fieldLimits.key, "affinityKey");
      fields.affinityKey = text(bytes, at + 1, length, "affinityKey");
      at += 1 + length;
    }
    if (flags & flag.source) {
      const length = this.#textLength(bytes, at, end, fieldLimits.nodeId, "source");
      fields.source = node(bytes, at + 1, length, end, "source");
      at += 9 + length;
    }
    if (flags & flag.target) {
      const length = this.#textLength(bytes, at, end, fieldLimits.nodeId, "target");
      fields.target = node(bytes, at + 1, length, end, "target");
      at += 9 + length;
    }
    if (flags & flag.hopLimit) {
      need(at + 1, end, "hopLimit");
      fields.hopLimit = bytes[at++]!;
    }
    if (flags & flag.fencingEpoch) {
      fields.fencingEpoch = readU53(bytes, at, end, "fencingEpoch");
      at += 8;
    }
    if (flags & flag.loadHint) {
      need(at + 2, end, "loadHint");
      fields.loadHint = readU16(bytes, at);
      at += 2;
    }
    if (flags & flag.trace) {
      need(at + 25, end, "trace");
      fields.trace = {
        traceId: bytes.slice(at, at + 16),
        spanId: bytes.slice(at + 16, at + 24),
        flags: bytes[at + 24]!,
      };
      at += 25;
    }
    if (flags & flag.metadata) {
      need(at + 2, end, "metadata");
      const length = readU16(bytes, at);
      if (length > fieldLimits.metadata) throw malformed(`metadata of ${length} bytes`);
      need(at + 2 + length, end, "metadata");
      fields.metadata = bytes.slice(at + 2, at + 2 + length);
      at += 2 + length;
    }
    if (flags & flag.compressed) {
      need(at + compressedFieldBytes, end, "compressed");
      this.algorithm = bytes[at]!;
      this.originalSize = readU32(bytes, at + 1);
      at += compressedFieldBytes;
    }
    if (flags & flag.more && fields.trace !== undefined) {
      fields.trace = { ...fields.trace, ...readTraceHeaders(bytes, at, end) };
    }
    // Any remaining bytes belong to flags of a newer minor version.
    return fields;
  }

  #textLength(bytes: Uint8Array, at: number, end: number, limit: number, field: string): number {
    need(at + 1, end, field);
    const length = bytes[at]!;
    if (length > limit) throw malformed(`${field} of ${length} bytes`);
    need(at + 1 + length, end, field);
    return length;
  }

  #route(bytes: Uint8Array, at: number, length: number): CachedRoute {
    const slot = length === 0
      ? 0
      : length * 7 + bytes[at]! + bytes[at + length - 1]! * 3 + bytes[at + (length >> 1)]! * 5 &
        cacheSlots - 1;
    const cached = this.#routes[slot];
    if (cached !== undefined && cached.bytes.length === length) {
      const known = cached.bytes;
      let i = 0;
      while (i < length && known[i] === bytes[at + i]) i++;
      if (i === length) return cached;
    }
    const route = text(bytes, at, length, "route");
    const entry: CachedRoute = {
      bytes: bytes.slice(at, at + length),
      text: route,
      alone: [undefined, undefined, undefined, undefined],
    };
    this.#routes[slot] = entry;
    return entry;
  }
}

function routeOnlyFields(route: string, priority: number): MessageFields {
  const fields = new ReceivedFields(priorities[priority]!);
  fields.route = route;
  return Object.freeze(fields);
}

function need(at: number, end: number, field: string): void {
  if (at > end) throw malformed(`${field} runs beyond the message's header`);
}

function text(bytes: Uint8Array, at: number, length: number, field: string): string {
  try {
    return decodeUtf8(bytes, at, at + length);
  } catch {
    throw malformed(`${field} is not UTF-8`);
  }
}

function node(bytes: Uint8Array, at: number, length: number, end: number, field: string): NodeRef {
  if (length === 0) throw malformed(`${field} without an id`);
  return {
    id: text(bytes, at, length, field),
    generation: readU53(bytes, at + length, end, field),
  };
}

function readU53(bytes: Uint8Array, at: number, end: number, field: string): number {
  need(at + 8, end, field);
  return number53(readU32(bytes, at), readU32(bytes, at + 4), field);
}

function number53(high: number, low: number, field: string): number {
  if (high > 0x1fffff) throw malformed(`${field} above 2^53-1`);
  return high * 0x1_0000_0000 + low;
}

function malformed(what: string): FrameError {
  return new FrameError("peer", `malformed message: ${what}`);
}

/** Reads the further flags at `start`, and the fields of those that this version knows. */
function readTraceHeaders(
  bytes: Uint8Array,
  start: number,
  end: number,
): Pick<TraceContext, "state" | "baggage"> {
  need(start + 2, end, "more");
  const flags = readU16(bytes, start);
  let at = start + 2;
  const readText = (field: keyof typeof moreFlag): string => {
    need(at + 2, end, field);
    const length = readU16(bytes, at);
    if (length > fieldLimits[field]) throw malformed(`${field} of ${length} bytes`);
    at += 2 + length;
    need(at, end, field);
    try {
      return decodeUtf8(bytes, at - length, at);
    } catch {
      throw malformed(`${field} that is not UTF-8`);
    }
  };
  const headers: { state?: string; baggage?: string } = {};
  if (flags & moreFlag.traceState) headers.state = readText("traceState");
  if (flags & moreFlag.baggage) headers.baggage = readText("baggage");
  return headers;
}
